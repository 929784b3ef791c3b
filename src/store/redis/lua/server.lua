
-- What INFO says about this server. If the user may not call it, there is no grace and no guard against eviction.

local server = {}
do
  -- A promotion's age is estimated from the bytes written since. The assumed write rate is RATE_MARGIN times the
  -- current rate, which may have fallen, and at least LEAST_RATE bytes a second.
  local LEAST_RATE = 100000
  local RATE_MARGIN = 4
  local sections = {}
  local promoted_at = nil
  local began = nil
  local recent_promotion = {}

  local function info(section, name)
    sections[section] = sections[section] or redis.pcall('INFO', section)
    local text = sections[section]
    local _, colon = string.find(type(text) == 'string' and text or '', '\n' .. name .. ':', 1, true)
    return colon and string.match(text, '^[^\r]*', colon + 1)
  end

  -- Returns when the server started. The uptime has whole seconds, so the result may be up to 1 s too late.
  local function started()
    local uptime = tonumber(info('server', 'uptime_in_seconds') or -1)
    return uptime >= 0 and (math.floor(now / SECOND) - uptime + 1) * SECOND or 0
  end

  -- Estimates when the server was promoted. A server does not tell when it was promoted, only how much was written
  -- since. Unless that rules out a recent promotion, it counts from this key's first request. promotion.rs tells the
  -- other keys when that grace is over.
  local function promoted()
    local offset = tonumber(info('replication', 'second_repl_offset') or -1)
    if offset < 0 then
      return 0
    end
    local history = info('replication', 'master_replid')
    local written = tonumber(info('replication', 'master_repl_offset') or 0) - offset
    local rate = tonumber(info('stats', 'instantaneous_input_kbps') or 0) * 1024
    local may_be_recent = written <= math.max(rate * RATE_MARGIN, LEAST_RATE) * request.grace_with_past / SECOND
    local seen, at = string.match(redis.call('GET', PROMOTED) or '', '^(%x+) (%d+)$')
    at = seen == history and tonumber(at) <= now and tonumber(at)
    if not may_be_recent then
      return at or 0
    elseif not at then
      at = now
      redis.call('SET', PROMOTED, history .. ' ' .. int(now), 'PX', WEEK)
    end
    recent_promotion = { history, now - at }
    return at
  end

  -- Returns the replication id and the least age of the promotion, if the promotion may be recent.
  function server.recent_promotion()
    return unpack(recent_promotion)
  end

  -- When this server was promoted; 0 if that is unknown or long ago.
  function server.promoted_at()
    promoted_at = promoted_at or request.grace > 0 and promoted() or 0
    return promoted_at
  end

  -- When this server became the master; 0 if that is unknown or long ago.
  function server.began()
    began = began or request.grace > 0 and math.max(started(), server.promoted_at()) or 0
    return began
  end

  -- Whether the server has loaded keys. Redis 6.2 does not count them, and no version counts those of an append-only
  -- file. There, a run of this key shows it if it is older than the server, whose start is known to within 2 s.
  local function has_loaded_keys()
    local loaded = info('persistence', 'rdb_last_load_keys_loaded') or 0
    local expired = info('persistence', 'rdb_last_load_keys_expired') or 0
    local totals = redis.pcall('GET', TOTALS)
    local ran_at = tonumber(string.match(type(totals) == 'string' and totals or '', '"last_run_ms":(%d+)') or '')
    return tonumber(loaded) + tonumber(expired) > 0 or ran_at and ran_at < started() - 2 * SECOND
  end

  -- How much longer nothing new is granted, because writes may have been lost. A server that has lost everything looks
  -- new, so it counts as new only for a client on its own host, as on a first try.
  function server.grace_left()
    local is_recent = server.began() + request.grace_with_past > now
    local has_past = is_recent and (request.is_remote or server.promoted_at() > 0 or has_loaded_keys())
    local grace = has_past and request.grace_with_past or request.grace
    return math.max(server.began() + grace - now, request.least_grace_left)
  end

  function server.mode()
    return info('server', 'redis_mode') or info('server', 'server_mode')
  end

  function server.evicts_keys_with_ttl()
    return string.find(info('memory', 'maxmemory_policy') or '', '^volatile') ~= nil
  end
end
