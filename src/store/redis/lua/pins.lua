
-- A volatile-* policy evicts only keys that have a TTL. On such a server, PINS has none, and a copy of every claim: its
-- role, then its entry. The field `since` has the time of its creation. It is deleted with the last claim.

pins = { HOLDS = 'h', KEPT = 'k', WAITS = 'w' }
do
  local since = PINS and tonumber(redis.call('HGET', PINS, 'since') or '')

  function pins.exist()
    return since ~= nil
  end

  function pins.are_needed()
    return pins.exist() or server.evicts_keys_with_ttl()
  end

  -- Whether the eviction-proof copies of the claims existed at `time` already, so that no flush has happened since.
  function pins.date_from(time)
    return since ~= nil and since <= time
  end

  function pins.add(role, e)
    if since then
      redis.call('HSET', PINS, e.id, role .. e.text)
    elseif PINS and server.evicts_keys_with_ttl() then
      since = now
      redis.call('HSET', PINS, e.id, role .. e.text, 'since', int(now))
    end
  end

  function pins.remove(claim_id)
    if since then
      redis.call('HDEL', PINS, claim_id)
    end
  end

  -- Removes the eviction-proof copies of expired claims, and returns the holders among the rest, the latest first.
  function pins.prune()
    local holders = {}
    for _, text in ipairs(since and redis.call('HVALS', PINS) or {}) do
      local role = string.sub(text, 1, 1)
      local e = parse(string.sub(text, 2))
      if e and e.ends <= now then
        pins.remove(e.id)
      elseif e and role ~= pins.WAITS then
        e.is_kept = role == pins.KEPT
        holders[#holders + 1] = e
      end
    end
    table.sort(holders, function(a, b)
      return a.since > b.since or a.since == b.since and a.id > b.id
    end)
    return holders
  end

  function pins.delete_if_empty()
    pins.prune()
    if since and redis.call('HLEN', PINS) == 1 then
      redis.call('DEL', PINS)
    end
  end
end
