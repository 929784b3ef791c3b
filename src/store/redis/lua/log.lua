
-- The log of a lock, as history.rs describes it.
--
-- LOG is a stream whose entries have one field of JSON, MINOR the same for minor entries, and FAILED for copies of the
-- last failures. TOTALS is JSON. OPEN has a copy of each holder whose run is not counted yet: the key itself expires
-- with its last lease, and would take the record of that loss with it.

local log = {}
do
  local retention = request.retention
  -- The id of the claim being renewed, if any. It is not counted as lost on expiry, since the renewal may restore it.
  -- The servers of a quorum make no such exception.
  local RENEWING = request.operation == 'renew' and not request.ballot and request.id
  local BUCKETS = { 100, 1000, 10000, 60000, 300000, 900000, 3600000, 14400000, 86400000 }
  local REMEMBERED = 32 * 13
  local MOST_MINOR = 500
  local KEPT_FAILURES = 20
  local MOST_DISMISSED = 32
  local MOST_FREEZES = 8
  local MOST_PROGRAMS = 8
  local OUTLASTS_MS = 86400000
  local RECENT_RUNS = 10
  local FAILURE_AGE = 34560000000
  local LONGEST_AGE = string.format('%.0f', math.max(tonumber(retention.totals_age), FAILURE_AGE))
  local has_expiry = {}
  local id_ms, sequence
  local jobs

  -- Sets the time for new log entries. Their ids have it to the microsecond, and then a count, so that a reader can
  -- merge the log's streams in order.
  function log.set_clock(now_us)
    id_ms = math.floor(now_us / 1000)
    sequence = now_us % 1000 * 1000
  end

  local function append(stream, json)
    local most = stream == MINOR and math.min(tonumber(retention.entries), MOST_MINOR)
      or stream == FAILED and KEPT_FAILURES
      or retention.entries
    sequence = sequence + 1
    local added = redis.pcall('XADD', stream, 'MAXLEN', most, string.format('%.0f-%.0f', id_ms, sequence), 'entry', json)
    -- XADD rejects the id if the clock was set back, so let the server choose the id.
    if type(added) ~= 'string' then
      redis.call('XADD', stream, 'MAXLEN', most, '*', 'entry', json)
    end
    has_expiry[stream] = has_expiry[stream] or redis.call('PEXPIRE', stream, retention.age)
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

  local function with_members(json, ...)
    return string.sub(json, 1, -2) .. ',' .. string.format(...) .. '}'
  end

  local function is_skip(entry)
    return entry.result == 'busy' and entry.cause ~= 'timed_out'
  end

  local function is_hold(entry)
    return string.find(entry.record, ',"cmd":"rlock hold"', 1, true)
  end

  -- Whether the entry is from `acquire` or `hold`, which run no command. Mirrors LogEntry::cannot_succeed.
  local function cannot_succeed(entry)
    return string.find(entry.record, ',"cmd":"rlock acquire"', 1, true) or is_hold(entry)
  end

  local function is_freeze(entry)
    return string.find(entry.record, ',"freeze":', 1, true)
  end

  local function is_retired(totals)
    return totals.expected and totals.expected.retired
  end

  -- Returns the per-job state, or an empty table if it is stale or the key is retired. Mirrors Totals::take_jobs.
  local function take_jobs(totals)
    return totals.jobs_success_ms == totals.last_success_ms and not is_retired(totals) and totals.jobs or {}
  end

  -- Stores the per-job state beside the key's run counters in `totals`. Mirrors Totals::set_jobs.
  local function set_jobs(totals, all)
    totals.jobs = next(all) and all
    totals.jobs_success_ms = totals.last_success_ms
  end

  -- How many milliseconds the totals are kept, and whether a job is failing or expected. Mirrors Totals::kept_for.
  local function kept_for(totals)
    local every = totals.expected and totals.expected.every_ms or 0
    local is_failing = totals.reader_failure or totals.writer_failure or totals.programs
    for _, job in pairs(take_jobs(totals)) do
      if not job.replaced then
        every = math.max(every, job.expected and job.expected.every_ms or 0)
        is_failing = is_failing or job.failure
      end
    end
    local is_awaited = every > 0 or is_failing
    return is_awaited and string.format('%.0f', LONGEST_AGE + every) or retention.totals_age, is_awaited
  end

  -- Whether a TTL would let the server evict a key. What raises an alarm then has none, and sweep.rs removes it.
  local function is_ttl_unsafe()
    return PINS and pins.are_needed()
  end

  local function write_totals(totals)
    local age, is_awaited = kept_for(totals)
    totals.expires_ms = is_awaited and is_ttl_unsafe() and id_ms + age or nil
    redis.call('SET', TOTALS, cjson.encode(totals), unpack(totals.expires_ms and {} or { 'PX', age }))
  end

  -- Adds a run to the counters and histograms, and returns the entry to log. Mirrors Totals::count_run.
  local function add_to_counts(totals, entry, json, now)
    local is_heard = entry.limit ~= 0 or not totals.has_writer
    if is_retired(totals) then
      is_heard = not is_skip(entry)
    end
    if is_heard then
      totals.expected = jobs.expected_after(totals.expected, entry, now)
    end
    if not is_skip(entry) then
      local busy = (totals.runs.busy or 0) - (totals.timeouts or 0)
      json = with_members(json, '"earlier":{"busy":%.0f,"already_done":%.0f,"run_ms":%.0f}',
        busy, totals.already_done or 0, totals.last_run_ms or 0)
      totals.last_run_ms = now
      totals.recent = totals.recent or {}
      table.insert(totals.recent, entry.result)
      if #totals.recent > RECENT_RUNS then
        table.remove(totals.recent, 1)
      end
    end
    if entry.outcome == 'already_done' then
      totals.already_done = (totals.already_done or 0) + 1
    else
      totals.runs[entry.result] = (totals.runs[entry.result] or 0) + 1
      if entry.result == 'busy' and (not entry.cause or entry.cause == 'timed_out') then
        totals.blocked_ms = now
      end
    end
    if entry.cause == 'timed_out' then
      totals.timeouts = (totals.timeouts or 0) + 1
    end
    totals.held = observe(totals.held, entry.held_ms)
    totals.waited = observe(totals.waited, entry.waited_ms)
    return json
  end

  -- Updates the key's last success and unresolved failures. Mirrors Totals::track_health.
  local function track_health(totals, entry, json, now)
    local is_reader = entry.limit == 0
    local slot = is_reader and 'reader_failure' or 'writer_failure'
    if entry.result == 'released' then
      if totals[slot] and cannot_succeed(cjson.decode(totals[slot])) then
        totals[slot] = nil
      end
      if is_hold(entry) then
        totals.last_hold_ms = { math.max(now - (entry.held_ms or 0), 0), now }
      end
      return
    elseif not is_reader and not totals.has_writer then
      totals.has_writer = true
      if totals.last_success_ms == totals.reader_success_ms then
        totals.last_success_ms = nil
      end
    end
    if entry.result == 'succeeded' then
      totals.reader_failure = nil
      if is_reader then
        totals.reader_success_ms = now
      else
        totals.writer_failure = nil
      end
      if not is_reader or not totals.has_writer then
        totals.last_success_ms = now
      end
    elseif not is_skip(entry) then
      totals[slot] = with_members(json, '"at_ms":%.0f', now)
    end
  end

  local function owner_of(entry)
    local is_json, owner = pcall(cjson.decode, '{' .. entry.record .. '}')
    return is_json and owner
  end

  -- Mirrors LogEntry::makes_up_for.
  local function makes_up_for(entry, has_failed, failure)
    local has_succeeded = entry.result == 'succeeded'
    if entry.event == 'step' then
      has_succeeded = not has_failed and failure.event == 'step' and failure.id ~= entry.id
    end
    if not has_succeeded or entry.limit == 0 and failure.limit ~= 0 then
      return false
    end
    local own, failed = owner_of(entry), owner_of(failure)
    if own and own.once_name and failed.once_name then
      return own.once_name == failed.once_name
    end
    local is_retry = own and failed.once and (own.once == failed.once or entry.marked) and not own.once_name
    return own and (own.cmd == failed.cmd or own.cmd == 'true' or is_retry)
  end

  -- Updates the last failure of each step, and each program without a name. Mirrors FailedPrograms::add.
  local function track_programs(totals, entry, json, now, has_failed)
    local programs = totals.programs or {}
    for program, failed in pairs(programs) do
      if now >= failed.at_ms + OUTLASTS_MS or makes_up_for(entry, has_failed, cjson.decode(failed.failure)) then
        programs[program] = nil
      end
    end
    local is_exempt = entry.cause == 'stopped' or entry.outcome == 'interrupted' or entry.code == 127
      or entry.cause == 'unnamed_job'
    local owner = has_failed and not is_exempt and not cannot_succeed(entry) and owner_of(entry)
    local program = owner and owner.cmd
    if owner and owner.once_name then
      program = entry.event == 'step' and type(owner.once_name) == 'string' and '/' .. owner.once_name
    end
    if type(program) == 'string' then
      programs[program] = nil
      jobs.make_room(programs, MOST_PROGRAMS, function(failed) return failed.at_ms end)
      programs[program] = { at_ms = now, failure = with_members(json, '"at_ms":%.0f', now) }
    end
    totals.programs = next(programs) and programs
  end

  -- Moves the end of the freeze that is in force, or else adds one. Mirrors Freezes::add.
  local function add_freeze(totals, entry, now)
    local freezes, from = totals.freezes or {}, math.max(now - (entry.held_ms or 0), 0)
    while freezes[1] and freezes[#freezes][2] >= from do
      from = math.min(from, table.remove(freezes)[1])
    end
    table.insert(freezes, { from, now + (entry.left_ms or 0) })
    totals.freezes = { unpack(freezes, math.max(#freezes - MOST_FREEZES + 1, 1)) }
  end

  local function has_failure_besides(totals, claim_id)
    for _, text in pairs({ reader = totals.reader_failure, writer = totals.writer_failure }) do
      local failure = cjson.decode(text)
      if failure.id ~= claim_id and failure.at_ms >= (totals.last_success_ms or 0) then
        return true
      end
    end
    return false
  end

  -- Adds the result of a step under `acquire`, and returns whether it failed. Mirrors Totals::add_step.
  local function add_step(totals, entry, json, now)
    local slot = entry.limit == 0 and 'reader_failure' or 'writer_failure'
    local has_failed = entry.outcome ~= 'ran' or entry.code ~= 0 or entry.cause ~= nil
    local failure = totals[slot] and cjson.decode(totals[slot])
    if has_failed then
      totals[slot] = with_members(json, '"at_ms":%.0f', now)
    elseif failure and failure.event == 'step' and failure.id ~= entry.id then
      totals[slot] = nil
    end
    track_programs(totals, entry, json, now, has_failed)
    return has_failed
  end

  local function without_result(json)
    return (string.gsub(json, '^{"result":"[%a_]*",', '{'))
  end

  -- Counts a run unless it is a duplicate. Returns the entry to log, and whether it failed. Mirrors Totals::add_run.
  local function add_run(totals, entry, json, now)
    local tag = string.sub(entry.id, -12) .. ' '
    local is_finished = entry.event == 'finished'
    local was_lost = string.find(totals.lost, tag, 1, true)
    local is_open = redis.call('HDEL', OPEN, entry.id) == 1 and not was_lost
    if is_finished and string.find(totals.finished, tag, 1, true) then
      return
    elseif is_finished then
      totals.finished = string.sub(tag .. totals.finished, 1, REMEMBERED)
      totals.lost = string.gsub(totals.lost, tag, '')
    elseif is_open then
      totals.lost = string.sub(tag .. totals.lost, 1, REMEMBERED)
    end
    local has_ended_itself = entry.result == 'succeeded' or entry.result == 'failed'
    local is_news = not entry.held_ms or has_ended_itself or entry.renewals and not was_lost
    if not (is_open or is_finished and is_news) or is_freeze(entry) then
      return without_result(json), false
    end
    local all = take_jobs(totals)
    json = add_to_counts(totals, entry, json, now)
    local is_latest = not (was_lost and entry.result == 'succeeded' and has_failure_besides(totals, entry.id))
    local has_failed = not is_skip(entry) and entry.result ~= 'succeeded' and entry.result ~= 'released'
    if is_latest then
      track_health(totals, entry, json, now)
      track_programs(totals, entry, json, now, has_failed)
    end
    if not is_retired(totals) and not cannot_succeed(entry) then
      jobs.add(all, entry, json, now, is_skip(entry), is_latest)
    end
    set_jobs(totals, all)
    return json, has_failed
  end

  -- Retires the jobs and clears the failures listed in `ends`. Mirrors Totals::dismiss.
  local function dismiss(totals, ends, now)
    local all = take_jobs(totals)
    local is_ended = {}
    for _, line in ipairs(ends.jobs) do
      jobs.retire(all, line, now)
    end
    for _, id in ipairs(ends.failures) do
      is_ended[id] = true
      totals.dismissed = totals.dismissed or {}
      totals.dismissed[id] = now
      jobs.make_room(totals.dismissed, MOST_DISMISSED + 1, tonumber)
    end
    for label, until_ms in pairs(ends.excused or {}) do
      totals.excused = totals.excused or {}
      totals.excused[label] = math.max(totals.excused[label] or 0, until_ms)
    end
    for _ in pairs(ends.excused or {}) do
      jobs.make_room(totals.excused, MOST_DISMISSED + 1, tonumber)
    end
    local function if_kept(failure)
      return failure and not is_ended[cjson.decode(failure).id] and failure or nil
    end
    jobs.retain_failures(all, if_kept)
    set_jobs(totals, all)
    totals.reader_failure = if_kept(totals.reader_failure)
    totals.writer_failure = if_kept(totals.writer_failure)
  end

  -- Adds an entry to the key's run counters and the log, as text because cjson would round its token. Mirrors
  -- Totals::add.
  local function count_run(json, now)
    jobs = jobs or load_jobs()
    local entry = cjson.decode(json)
    local totals = read_totals()
    -- Split off `stderr`, the entry's last JSON field. Only the stream of failures keeps it.
    local stderr_at = entry.stderr and string.find(json, ',"stderr":"', 1, true)
    local stderr = stderr_at and string.sub(json, stderr_at) or '}'
    local has_failed
    json = string.sub(json, 1, -#stderr - 1) .. '}'
    if entry.event == 'step' then
      json = without_result(json)
      has_failed = add_step(totals, entry, json, now)
    elseif entry.event == 'retired' then
      json = without_result(json)
      totals.expected = { at_ms = now, retired = true }
      totals.retired_ms = now
      totals.reader_failure = nil
      totals.writer_failure = nil
      totals.programs = nil
      set_jobs(totals, {})
    elseif entry.event == 'dismissed' then
      json = without_result(json)
      dismiss(totals, entry.ends, now)
    else
      if entry.event == 'frozen' or entry.event == 'condemned' and is_freeze(entry) then
        add_freeze(totals, entry, now)
      end
      json, has_failed = add_run(totals, entry, json, now)
    end
    if not json then
      return
    end
    totals.kept_ms = tonumber(retention.totals_age)
    write_totals(totals)
    append(is_skip(entry) and MINOR or LOG, json)
    if has_failed then
      append(FAILED, string.sub(json, 1, -2) .. stderr)
    end
    -- Redis 6.0 has no MINID; there, old entries stay until the stream is full or expires.
    local oldest = string.format('%.0f', math.max(now - retention.age, 0))
    for _, stream in ipairs({ LOG, MINOR, FAILED }) do
      redis.pcall('XTRIM', stream, 'MINID', oldest)
    end
  end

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
      return count_run('{"result":"lost",' .. members, now)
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
    local totals = read_totals()
    totals.unproven_reclaims = (totals.unproven_reclaims or 0) + 1
    write_totals(totals)
    append(LOG, '{"outcome":"unproven",' .. members_of('restored', e, 'held_ms', 0))
  end

  function log.note(now)
    if request.note ~= '' then
      count_run(request.note, now)
    end
  end

  function log.holder(id, text)
    redis.call('HSET', OPEN, id, text)
    if not is_ttl_unsafe() then
      redis.call('PEXPIRE', OPEN, LONGEST_AGE)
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
    local is_read, totals = pcall(read_totals)
    return is_read and string.find(totals.finished, string.sub(request.id, -12) .. ' ', 1, true)
  end
end
