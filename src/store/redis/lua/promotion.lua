
-- A server that has this script in its cache was promoted at least GRACE ago, to the replication id HISTORY.
-- promotion.rs puts those two in front. KEYS: a lock's key and, to end that lock's grace, its side key `promoted`.

local WEEK = 604800000
local PROMOTED = KEYS[2]

-- As in keys.lua, the first write needs no memory.
if PROMOTED and redis.call('PEXPIRE', PROMOTED, WEEK) == 1 then
  local clock = redis.call('TIME')
  local began = clock[1] * 1000 + math.floor(clock[2] / 1000) - GRACE
  if string.match(redis.call('GET', PROMOTED), '^%x+') == HISTORY then
    redis.call('SET', PROMOTED, string.format('%s %.0f', HISTORY, began), 'PX', WEEK)
  end
end
return 1
