-- Removes a key's totals if they have no TTL, and the time in their member `expires_ms` has passed.
-- KEYS: the lock's key, by which a proxy routes the call, and the totals.
if redis.call('PTTL', KEYS[2]) == -1 then
  local expires_ms = cjson.decode(redis.call('GET', KEYS[2])).expires_ms
  if expires_ms and expires_ms <= redis.call('TIME')[1] * 1000 then
    redis.call('DEL', KEYS[2])
  end
end
