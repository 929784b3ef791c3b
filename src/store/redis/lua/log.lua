-- The log of a lock, as history.rs describes it. The script starts here.
--
-- It takes the first four arguments and leaves the others to keys.lua: the most entries, their greatest age in
-- milliseconds, that of the totals, and the note (JSON that starts with its result), which may be empty.
--
-- LOG is a stream whose entries have one field of JSON. TOTALS is JSON. OPEN has a copy of each holder whose run is not
-- counted yet: the key itself expires with its last lease, and would take the record of that loss with it.

local log = {}
do
  local LOG = KEYS[7]
  local OPEN = KEYS[10]
  local TOTALS = KEYS[11]
  local MOST, AGE, TOTALS_AGE, NOTE, OPERATION, CLAIM = unpack(ARGV, 1, 6)
  -- A renewal may restore its expired claim, so that run is not over yet.
  local RENEWING = OPERATION == 'renew' and CLAIM
  local BUCKETS = { 100, 1000, 10000, 60000, 300000, 900000, 3600000, 14400000, 86400000 }
  local REMEMBERED = 32 * 13
  local has_expiry = false

  local function append(json)
    redis.call('XADD', LOG, 'MAXLEN', MOST, '*', 'entry', json)
    has_expiry = has_expiry or redis.call('PEXPIRE', LOG, AGE)
  end

  local function observe(histogram, ms)
    if ms then
      histogram = histogram or { buckets = {}, count = 0, sum_ms = 0 }
      for at, bound in ipairs(BUCKETS) do
        histogram.buckets[at] = (histogram.buckets[at] or 0) + (ms <= bound and 1 or 0)
      end
      histogram.count = histogram.count + 1
      histogram.sum_ms = histogram.sum_ms + ms
    end
    return histogram
  end

  local function read_totals()
    local is_json, totals = pcall(cjson.decode, redis.call('GET', TOTALS) or '{}')
    return is_json and type(totals) == 'table' and totals.runs and totals or { runs = {}, finished = '', lost = '' }
  end

  -- Totals::add in history.rs. The entry is logged as the text that it came as: cjson would round its token.
  local function count_run(json, now)
    local entry = cjson.decode(json)
    local totals = read_totals()
    local is_open = redis.call('HDEL', OPEN, entry.id) == 1
    local tag = string.sub(entry.id, -12) .. ' '
    local is_finished = entry.event == 'finished'
    is_open = is_open and not string.find(totals.lost, tag, 1, true)
    if is_finished and string.find(totals.finished, tag, 1, true) then
      return
    elseif is_finished then
      totals.finished = string.sub(tag .. totals.finished, 1, REMEMBERED)
      totals.lost = string.gsub(totals.lost, tag, '')
    elseif is_open then
      totals.lost = string.sub(tag .. totals.lost, 1, REMEMBERED)
    end
    if entry.result == 'succeeded' then
      totals.last_success_ms = now
    end
    if is_open or (is_finished and not entry.held_ms) then
      totals.runs[entry.result] = (totals.runs[entry.result] or 0) + 1
      totals.held = observe(totals.held, entry.held_ms)
      totals.waited = observe(totals.waited, entry.waited_ms)
    else
      json = string.gsub(json, '^{"result":"[%a_]+",', '{')
    end
    totals.kept_ms = tonumber(TOTALS_AGE)
    redis.call('SET', TOTALS, cjson.encode(totals), 'PX', TOTALS_AGE)
    append(json)
    -- Redis 6.0 has no MINID; there, old entries stay until the stream is full or expires.
    redis.pcall('XTRIM', LOG, 'MINID', string.format('%.0f', math.max(now - AGE, 0)))
  end

  local function members_of(event, e, field, ms)
    return string.format('"event":"%s","id":"%s","limit":%.0f,"token":%.0f,"%s":%.0f,"record":',
      event, e.id, e.limit, e.token, field, math.max(ms, 0)) .. cjson.encode(string.sub(e.tail, 2)) .. '}'
  end

  -- An event of the locking rule about the holder `e`.
  function log.event(now, event, e, field, ms)
    local members = members_of(event, e, field, ms)
    if event == 'lost' and e.id ~= RENEWING then
      return count_run('{"result":"lost",' .. members, now)
    elseif event == 'released' and NOTE == '' then
      redis.call('HDEL', OPEN, e.id)
    end
    -- The note of a revocation says the same, and by whom.
    if event ~= 'condemned' or NOTE == '' then
      append('{' .. members)
    end
  end

  -- The holder `e` has reclaimed its lock, and somebody else may have held it meanwhile.
  function log.unproven(e)
    local totals = read_totals()
    totals.unproven_reclaims = (totals.unproven_reclaims or 0) + 1
    redis.call('SET', TOTALS, cjson.encode(totals), 'PX', TOTALS_AGE)
    append('{"outcome":"unproven",' .. members_of('restored', e, 'held_ms', 0))
  end

  function log.note(now)
    if NOTE ~= '' then
      count_run(NOTE, now)
    end
  end

  function log.holder(id, text)
    redis.call('HSET', OPEN, id, text)
    redis.call('PEXPIRE', OPEN, TOTALS_AGE)
  end

  -- For a holder that turns out never to have been granted.
  function log.forget(id)
    redis.call('HDEL', OPEN, id)
  end

  -- For a key without holders: logs those that expired with it.
  function log.expired(now, parse)
    for _, text in ipairs(redis.call('HVALS', OPEN)) do
      local e = parse(text)
      if e and e.ends <= now and e.id ~= RENEWING then
        log.event(now, 'lost', e, 'held_ms', e.ends - e.since)
      end
    end
  end

  -- Best effort: a failure neither undoes nor blocks the operation.
  for name, write in pairs(log) do
    log[name] = function(...)
      return MOST ~= '0' and pcall(write, ...)
    end
  end
end
local ARGV = { unpack(ARGV, 5) }

