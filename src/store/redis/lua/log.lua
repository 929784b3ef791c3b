
-- The log of a lock, and the counters of its runs.
--
-- LOG is a stream whose entries have one field of JSON, MINOR the same for minor entries, and COPIES for the entries
-- whose filing asks for a copy. OPEN has each holder whose run is not counted yet: the key itself expires with its last
-- lease, and would take the record of that loss with it.

local log = {}
do
  local retention = request.retention
  -- The id of the claim being renewed, if any. It is not counted as lost on expiry, since the renewal may restore it.
  -- The servers of a quorum make no such exception.
  local RENEWING = request.operation == 'renew' and not request.ballot and request.id
  local MOST_MINOR = 500
  local MOST_COPIES = 20
  local has_expiry = {}
  local id_ms, sequence

  -- Sets the time for new log entries. Their ids have it to the microsecond, and then a count, so that a reader can
  -- merge the log's streams in order.
  function log.set_clock(now_us)
    id_ms = math.floor(now_us / 1000)
    sequence = now_us % 1000 * 1000
  end

  local function append(stream, json)
    local most = stream == MINOR and math.min(tonumber(retention.entries), MOST_MINOR)
      or stream == COPIES and MOST_COPIES
      or retention.entries
    sequence = sequence + 1
    local entry_id = string.format('%.0f-%d', id_ms, sequence)
    local added = redis.pcall('XADD', stream, 'MAXLEN', most, entry_id, 'entry', json)
    -- XADD rejects the id if the clock was set back, so let the server choose the id.
    if type(added) ~= 'string' then
      redis.call('XADD', stream, 'MAXLEN', most, '*', 'entry', json)
    end
    has_expiry[stream] = has_expiry[stream] or redis.call('PEXPIRE', stream, retention.age)
  end

  -- What a request needs only if it logs an entry of its client, or a loss.
  local runs = {}
  on_demand(runs, function()
    local BUCKETS = { 100, 1000, 10000, 60000, 300000, 900000, 3600000, 14400000, 86400000 }
    local REMEMBERED = 32 * 13
    local RECENT_RUNS = 10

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

    local function with_members(json, ...)
      return string.sub(json, 1, -2) .. ',' .. string.format(...) .. '}'
    end

    local function is_skip(entry)
      return entry.result == 'busy' and entry.cause ~= 'timed_out'
    end

    local function without_result(json)
      return (string.gsub(json, '^{"result":"[%a_]*",', '{'))
    end

    -- Adds a run to the counters and histograms, and returns the entry to log. Mirrors Totals::count_run.
    local function count_run(all, entry, json, now)
      if not is_skip(entry) then
        local busy = (all.runs.busy or 0) - (all.timeouts or 0)
        json = with_members(json, '"earlier":{"busy":%.0f,"already_done":%.0f,"run_ms":%.0f}',
          busy, all.already_done or 0, all.last_run_ms or 0)
        all.last_run_ms = now
        all.recent = all.recent or {}
        table.insert(all.recent, entry.result)
        if #all.recent > RECENT_RUNS then
          table.remove(all.recent, 1)
        end
      end
      if entry.outcome == 'already_done' then
        all.already_done = (all.already_done or 0) + 1
      else
        all.runs[entry.result] = (all.runs[entry.result] or 0) + 1
        if entry.result == 'busy' and (not entry.cause or entry.cause == 'timed_out') then
          all.blocked_ms = now
        end
      end
      if entry.cause == 'timed_out' then
        all.timeouts = (all.timeouts or 0) + 1
      end
      all.held = observe(all.held, entry.held_ms)
      all.waited = observe(all.waited, entry.waited_ms)
      return json
    end

    local function tag_of(claim_id)
      return string.sub(claim_id, -12) .. ' '
    end

    -- Notes the end of a run. Returns whether to count it, or nil for a duplicate. Mirrors Totals::count_end.
    local function note_end(all, entry, was_lost)
      local tag = tag_of(entry.id)
      local is_finished = entry.event == 'finished'
      local is_open = redis.call('HDEL', OPEN, entry.id) == 1 and not was_lost
      if is_finished and string.find(all.finished, tag, 1, true) then
        return nil
      elseif is_finished then
        all.finished = string.sub(tag .. all.finished, 1, REMEMBERED)
        all.lost = string.gsub(all.lost, tag, '')
      elseif is_open then
        all.lost = string.sub(tag .. all.lost, 1, REMEMBERED)
      end

      if string.find(entry.record, ',"freeze":', 1, true) then
        return false
      end
      local has_ended_itself = entry.result == 'succeeded' or entry.result == 'failed'
      local is_news = not entry.held_ms or has_ended_itself or entry.renewals ~= nil and not was_lost
      return is_open or is_finished and is_news
    end

    -- Whether the totals have counted the end of this request's run.
    function runs.has_finished()
      return string.find(totals.read(id_ms, 0).finished, tag_of(request.id), 1, true)
    end

    -- Counts, queues and logs an entry as `filing` says. It stays text, because cjson would round its token.
    function runs.add(json, filing, now)
      local entry = cjson.decode(json)
      filing = filing or { priority = 3, is_end = true }
      local all = totals.read(now, filing.priority)
      -- Split off `stderr`, the entry's last JSON field. Only the copy keeps it.
      local stderr_at = entry.stderr and string.find(json, ',"stderr":"', 1, true)
      local stderr = stderr_at and string.sub(json, stderr_at) or '}'
      json = stderr_at and string.sub(json, 1, stderr_at - 1) .. '}' or json

      local was_lost = filing.is_end and string.find(all.lost, tag_of(entry.id), 1, true) ~= nil
      local is_counted = filing.is_end and note_end(all, entry, was_lost)
      if filing.is_end and is_counted == nil then
        return
      end
      json = is_counted and count_run(all, entry, json, now) or without_result(json)

      local has_effect = is_counted or not filing.is_end
      if has_effect or filing.is_always_queued then
        totals.enqueue(all, {
          entry = with_members(json, '"at_ms":%.0f', now), priority = filing.priority, previews = filing.previews,
          was_lost = was_lost or nil, at_ms = now, from_ms = math.max(now - (entry.held_ms or 0), 0),
        })
      end
      all.kept_ms = tonumber(retention.totals_age)
      totals.write(all, now)

      append(is_skip(entry) and MINOR or LOG, json)
      if has_effect and filing.is_copied then
        append(COPIES, string.sub(json, 1, -2) .. stderr)
      end
      -- Redis 6.0 has no MINID; there, old entries stay until the stream is full or expires.
      local oldest = string.format('%.0f', math.max(now - retention.age, 0))
      for _, stream in ipairs({ LOG, MINOR, COPIES }) do
        redis.pcall('XTRIM', stream, 'MINID', oldest)
      end
    end
  end)

  -- Chooses the log stream for an event of the holder `e`: the main stream, or a shorter one for the grants and
  -- releases of runs that may yet skip. Mirrors LogEntry::is_minor.
  local function stream_of(event, e)
    local function has(member)
      return string.find(e.tail, ',"' .. member .. '":', 1, true)
    end
    local is_grant_or_release = event == 'acquired' or event == 'released'
    return is_grant_or_release and (has('once') or has('set_size') and not has('acquired')) and MINOR or LOG
  end

  local function members_of(event, e, field, ms)
    return string.format('"event":"%s","id":"%s","limit":%.0f,"token":%.0f,"%s":%.0f,"record":',
      event, e.id, e.limit, e.token, field, math.max(ms, 0)) .. cjson.encode(string.sub(e.tail, 2)) .. '}'
  end

  -- Logs an event of the locking rule about the holder `e`.
  function log.event(now, event, e, field, ms)
    local members = members_of(event, e, field, ms)
    if event == 'lost' and e.id ~= RENEWING then
      local filings = request.loss_filings ~= '' and cjson.decode(request.loss_filings) or {}
      return runs.add('{"result":"lost",' .. members, filings[e.limit == 0 and 'shared' or 'other'], now)
    elseif event == 'released' and request.note == '' then
      redis.call('HDEL', OPEN, e.id)
    end
    -- Skip a revocation if the request has its own log entry, which also says who revoked.
    if event ~= 'condemned' or request.note == '' then
      append(stream_of(event, e), '{' .. members)
    end
  end

  -- Logs that the holder `e` has reclaimed its lock, and somebody else may have held it meanwhile.
  function log.unproven(e)
    local all = totals.read(id_ms)
    all.unproven_reclaims = (all.unproven_reclaims or 0) + 1
    totals.write(all, id_ms)
    append(LOG, '{"outcome":"unproven",' .. members_of('restored', e, 'held_ms', 0))
  end

  function log.note(now)
    if request.note ~= '' then
      runs.add(request.note, cjson.decode(request.note_filing), now)
    end
  end

  function log.holder(id, text)
    redis.call('HSET', OPEN, id, text)
    if not totals.is_ttl_unsafe() then
      redis.call('PEXPIRE', OPEN, string.format('%.0f', totals.LONGEST_AGE))
    end
  end

  -- Forgets a holder whose grant was undone, so that its run is not later logged as lost.
  function log.forget(id)
    redis.call('HDEL', OPEN, id)
  end

  -- Logs as lost the holders that expired together with the key. Call only if the key has no holders.
  function log.expired(now, parse)
    for _, text in ipairs(redis.call('HVALS', OPEN)) do
      local e = parse(text)
      if e and e.ends <= now and e.id ~= RENEWING then
        log.event(now, 'lost', e, 'held_ms', e.ends - e.since)
      end
    end
  end

  -- Make every log function best effort: a failure neither undoes nor blocks the operation.
  for name, write in pairs(log) do
    log[name] = function(...)
      return retention.entries ~= '0' and pcall(write, ...)
    end
  end

  -- Whether this request's log entry was already added by an earlier try.
  function log.has_note()
    if retention.entries == '0' or request.note == '' then
      return false
    end
    local is_read, has_finished = pcall(runs.has_finished)
    return is_read and has_finished
  end
end
