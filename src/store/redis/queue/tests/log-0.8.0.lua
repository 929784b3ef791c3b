-- The start of the lock script. It names the keys and arguments that `Call` sends, and no other part reads them by
-- number. The script replies with a status word, the server's time in milliseconds, and that status's fields.

-- The lock's key and its side keys, which layout.rs describes. WAKE is the wake list of the request's claim.
local KEY, QUEUE, WAITERS, HOLDERS, TOKEN, GONE, LOG, INDEX, WAKE,
  OPEN, TOTALS, MINOR, FAILED, SLOTS, BUILD, DISPLACED = unpack(KEYS)
-- The further keys of a request that takes part in recovery.
local AWAITED, PINS, PROMOTED, CREATED, CLEARED
-- The further keys of a request to one server of a quorum.
local AGE, STEP
-- pins.lua fills this in. log.lua comes before it, and needs it too.
local pins

-- All times are in milliseconds.
local request
do
  local COMMON_KEYS = 16
  local RECOVERY_KEYS = 5
  -- Where each group of arguments begins, after those that every request has.
  local OPERATION_ARGS = 8
  local RECOVERY_ARGS = 12
  local WITNESSED_ENTRIES = 19

  local most_entries, entry_age, totals_age, note, operation, id, ttl = unpack(ARGV)
  request = {
    -- The limits of the log, as text.
    retention = { entries = most_entries, age = entry_age, totals_age = totals_age },
    -- An entry for the log, as JSON that starts with its result, or else empty.
    note = note,
    -- ask (acquire), renew, finish, drop (release) or condemn (revoke).
    operation = operation,
    id = id,
    ttl = tonumber(ttl),
    -- The length of the recovery grace, its length on a server with a past, and the least of it that is left.
    grace = 0,
    grace_with_past = 0,
    least_grace_left = 0,
  }

  -- A quorum appends its ballot to the operation. A `try` of 0 means that the claim does not try for a majority.
  local name, try, sit_out, waited = string.match(operation, '^(%a+) (%d+) (%d+) (%d+)$')
  if name then
    AGE, STEP = unpack(KEYS, COMMON_KEYS + 1)
    request.operation = name
    request.ballot = { try = tonumber(try), sit_out = tonumber(sit_out), waited = tonumber(waited) }
  end

  if request.operation == 'ask' or request.operation == 'renew' then
    local limit, process, metadata, wait_or_token = unpack(ARGV, OPERATION_ARGS)
    request.limit = tonumber(limit)
    request.has_process = process == '1'
    request.metadata = metadata
    if request.operation == 'ask' then
      request.waits = wait_or_token == '1'
    else
      -- A renewal without a token sends an empty argument, which becomes nil.
      request.token = tonumber(wait_or_token)
    end
  elseif request.operation == 'finish' then
    request.lease_left = tonumber(ARGV[OPERATION_ARGS])
  end

  if #KEYS == COMMON_KEYS + RECOVERY_KEYS then
    AWAITED, PINS, PROMOTED, CREATED, CLEARED = unpack(KEYS, COMMON_KEYS + 1)
    local grace, grace_with_past, least_grace_left, kind, seen_at, count, shown = unpack(ARGV, RECOVERY_ARGS)
    request.grace = tonumber(grace)
    request.grace_with_past = tonumber(grace_with_past)
    request.least_grace_left = tonumber(least_grace_left)
    -- The holders that the client last saw: when, how many, and the entries of the first few.
    request.witness = {
      kind = kind,
      seen_at = tonumber(seen_at),
      count = tonumber(count),
      entries = { unpack(ARGV, WITNESSED_ENTRIES, WITNESSED_ENTRIES + tonumber(shown) - 1) },
    }
  end
end

-- The jobs of a key, as history/jobs.rs and its modules describe them.

-- Defines the job functions on demand, since most requests log no run.
local function load_jobs()
  local jobs = {}
  local MOST_JOBS = 32
  local MOST_HOSTS = 8
  local MOST_LINES = 8
  local MOST_PROGRAMS = 8
  local MOST_IDS = 8
  local SHORTEST_DAY_MS = 82800000
  local REMEMBERED_MS = 604800000
  local SHARED = 'shared runs'

  local function text(value)
    return type(value) == 'string' and value or nil
  end

  function jobs.make_room(all, most, rank)
    local count, least = 0, nil
    for name, item in pairs(all) do
      count = count + 1
      if not least or rank(item) < rank(all[least]) or rank(item) == rank(all[least]) and name < least then
        least = name
      end
    end
    if count >= most then
      all[least] = nil
    end
  end

  local function filter(list, is_wanted)
    local found = {}
    for _, item in ipairs(list) do
      found[#found + 1] = is_wanted(item) and item or nil
    end
    return found
  end

  -- Returns the expectation (when the next success is due) after this run. Mirrors Expectation::after.
  function jobs.expected_after(old, entry, now)
    local every = tonumber(string.match(entry.record, ',"expect_ms":(%d+)') or '')
    if not every then
      return old and old.retired and { at_ms = now } or old
    end
    local due = tonumber(string.match(entry.record, ',"due_ms":(%d+)') or '')
    local old_due = old and old.due_ms
    if due and old_due and entry.result ~= 'succeeded' and entry.outcome ~= 'already_done' then
      return old
    end
    return { at_ms = now, every_ms = every, due_ms = due or math.min(now + every, old_due or math.huge) }
  end

  -- Builds a job's identity: its name and schedule. Mirrors JobSchedule::new.
  local function new_line(name, stated, every_ms)
    every_ms = not stated.timetable and every_ms ~= 0 and every_ms or nil
    return { name = name, timetable = stated.timetable, schedule = text(stated.schedule), every_ms = every_ms }
  end

  local function every_ms_of(job)
    return job.expected and job.expected.every_ms or 0
  end

  local function is_scheduled(line)
    return line.timetable or line.every_ms
  end

  local function has_schedule_of(line, other)
    return line.timetable == other.timetable and line.every_ms == other.every_ms
      or line.schedule and line.schedule == other.schedule
  end

  local function matches(line, other)
    return line.name == other.name and has_schedule_of(line, other)
  end

  -- Returns the placeholder for a retired job. Mirrors Job::retired.
  local function retired(line, now)
    local expected = { at_ms = now, every_ms = line.every_ms, retired = true }
    return { at_ms = now, timetable = line.timetable, schedule = line.schedule, replaced = true, expected = expected }
  end

  local function is_command_of(job, run)
    if job.args and run.owner.args then
      return job.args == run.owner.args
    end
    return job.cmd == text(run.owner.cmd)
  end

  -- Notes that the run's host uses the job's current name and schedule. Mirrors Edits::on_present.
  local function on_present(edits, run)
    edits.behind = edits.behind and edits.behind[1] ~= run.host and edits.behind or nil
    edits.hosts = edits.hosts or {}
    if not edits.hosts[run.host] then
      jobs.make_room(edits.hosts, MOST_HOSTS, tonumber)
      edits.hosts[run.host] = run.began_ms
    end
  end

  -- Whether the run's host had used the job's current name and schedule before the run began. Mirrors
  -- Edits::has_reached.
  local function has_reached(edits, run)
    local since_ms = edits.hosts and edits.hosts[run.host]
    local is_before_edit = not since_ms or run.began_ms < since_ms
    return not is_before_edit
  end

  -- Notes the host of a run under a former name or schedule, unless it has used the current one. Mirrors
  -- Edits::note_behind.
  local function note_behind(edits, run)
    if not (edits.hosts and edits.hosts[run.host]) then
      edits.behind = { run.host, run.at_ms }
    end
  end

  -- Stops treating `line` as a former name and schedule of the job. Mirrors Job::forget_replaced.
  local function forget_replaced(job, line)
    local edits = job.edits
    edits.lines = filter(edits.lines, function(former) return not matches(former, line) end)
    job.edits = edits.lines[1] and edits
  end

  -- Applies a change of the job's name or schedule, and remembers the old pair. Mirrors Job::edit.
  local function edit(job, old, new)
    local keeps_deadline = has_schedule_of(old, new) or old.every_ms and new.every_ms
    job.gap = nil
    if not keeps_deadline then
      job.schedule = nil
      job.expected = nil
      job.due = nil
      job.first_limit_ms = nil
    end
    if is_scheduled(old) and not (keeps_deadline and old.name == new.name) then
      job.edits = job.edits or { lines = {} }
      job.edits.hosts = nil
      job.edits.lapses_ms = nil
      table.insert(job.edits.lines, old)
      if #job.edits.lines > MOST_LINES then
        table.remove(job.edits.lines, 1)
      end
    end
  end

  -- Whether the run has succeeded, or has found its ID done. Mirrors Run::is_done.
  local function has_done(run)
    return run.entry.result == 'succeeded' or run.entry.result and run.entry.outcome == 'already_done'
  end

  -- Updates the job's due and missed times after a scheduled run. Mirrors Job::follow_schedule.
  local function follow_schedule(job, run)
    local has_succeeded = run.entry.result == 'succeeded'
    local is_done = has_done(run)
    local old, new = job.due, run.entry.due
    if is_done and text(run.owner.once_per) then
      job.done = text(run.owner.once)
    end
    if old and new and old.timetable == new.timetable then
      local due_ms = job.expected and job.expected.due_ms or 0
      if is_done and new.period_ms >= math.max(due_ms, old.next_ms + SHORTEST_DAY_MS) then
        job.gap = { from_ms = old.next_ms, until_ms = new.period_ms, closed_ms = run.at_ms }
      end
      if has_succeeded and old.next_ms < new.period_ms and old.next_ms > (job.by_hand_ms or -1) then
        job.missed_ms = old.next_ms
        job.resumed_ms = run.at_ms
      end
      new.after_ms = new.after_ms or old.period_ms == new.period_ms and old.after_ms or nil
      if not is_done then
        new.next_ms = old.next_ms
        new.next_end_ms = old.next_end_ms
      end
    elseif new and not is_done then
      new.next_ms = new.period_ms
      new.next_end_ms = nil
    end
    job.due = new or old
    job.expected = jobs.expected_after(job.expected, run.entry, run.at_ms)
    local limit_ms = math.min(job.first_limit_ms or math.huge, run.owner.overdue_ms or math.huge)
    job.first_limit_ms = not job.due and not is_done and limit_ms < math.huge and limit_ms or nil
  end

  -- Updates the job's settings from a run with the same name and schedule. Mirrors Job::add_own.
  local function add_own(job, run)
    local owner = run.owner
    job.replaced = nil
    job.timetable = owner.timetable
    if run.line.schedule then
      job.schedule = run.line.schedule
      job.zone = text(owner.zone)
      job.overdue_after_ms = owner.overdue_after_ms
    end
    job.own_ttl = owner.own_ttl
    job.cmd = text(owner.cmd)
    job.args = owner.args
    -- Omit an empty list, which cjson would write as an object.
    local keys = owner.set_size and { listed = owner.set and owner.set[1] and owner.set, size = owner.set_size }
    job.once_per = text(owner.once_per) and { rule = owner.once_per, keys = keys }
    if job.edits then
      on_present(job.edits, run)
    end
    if is_scheduled(run.line) then
      follow_schedule(job, run)
    end
  end

  -- Notes the success of a manual run, which may have done one of the job's periods. Mirrors Job::add_by_hand.
  local function add_by_hand(it, run, has_period)
    local now, manual = run.at_ms, it.job.manual or {}
    if has_period then
      if manual.by_hand_ms ~= it.job.by_hand_ms then
        manual.until_ms = it.job.by_hand_ms
      end
    elseif is_scheduled(run.line) then
      manual.until_ms = now
    else
      it.job.by_hand_began_ms = run.began_ms
      manual.until_ms = (it.job.once_per or text(run.owner.once)) and run.began_ms or now
    end
    it.job.by_hand_ms = now
    manual.by_hand_ms = now
    it.job.manual = manual
  end

  -- Returns the metadata of a stored failure, or an empty table.
  local function owner_of(failure)
    local is_json, owner = pcall(function() return cjson.decode('{' .. cjson.decode(failure).record .. '}') end)
    return is_json and owner or {}
  end

  -- Returns the run, if it has failed for lack of a name. Mirrors refused_run.
  local function refused_run(failure)
    if string.find(failure, '"cause":"unnamed_job"', 1, true) then
      local owner = owner_of(failure)
      return text(owner.cmd) and owner or nil
    end
  end

  -- Whether the run only marks the ID of the other as done, or any period of its --once-per. Mirrors marks.
  local function marks(run, other)
    local has_same_id = run.once == other.once or run.once_per and run.once_per == other.once_per
    return run.cmd == 'true' and run.once_name == other.once_name and has_same_id
  end

  -- Updates the job's last success and its failures per host. Mirrors Job::add_result.
  local function add_result(job, run, json)
    local entry, owner, now = run.entry, run.owner, run.at_ms
    local hosts = job.hosts or {}
    local earlier = hosts[run.host]
    local success_ms = job.success_ms or -1
    local failure = string.sub(json, 1, -2) .. string.format(',"at_ms":%.0f}', now)
    if entry.result == 'succeeded' then
      local together = 0
      for _, failed in pairs(hosts) do
        together = together + (failed.at_ms > success_ms and 1 or 0)
      end
      local was_outage = together > 1
      for host, failed in pairs(hosts) do
        local kept_failing = failed.repeated and (failed.repeated_ms or -1) <= success_ms
        if host == run.host or was_outage and not kept_failing and failed.at_ms > success_ms then
          hosts[host] = nil
        end
      end
      job.success_ms = now
      if entry.held_ms and text(owner.cmd) then
        job.successes = job.successes or {}
        local success = job.successes[owner.cmd]
        if not success then
          jobs.make_room(job.successes, MOST_PROGRAMS, function(other) return other.longest_ms end)
          success = { at_ms = 0, longest_ms = 0 }
          job.successes[owner.cmd] = success
        end
        success.at_ms, success.longest_ms = math.max(success.at_ms, now), math.max(success.longest_ms, entry.held_ms)
      end
      job.failure = job.failure and refused_run(job.failure) and job.failure
    elseif entry.result ~= 'released' and (owner.once or run.given_name or owner.expect_ms) then
      job.failure = failure
    end
    local was_told_to_stop = entry.cause == 'stopped' or entry.outcome == 'interrupted'
    if (entry.result == 'failed' or entry.result == 'lost') and not was_told_to_stop then
      local is_remembered = earlier and now - earlier.at_ms <= REMEMBERED_MS + 2 * every_ms_of(job)
      local repeated = is_remembered and (earlier.repeated or success_ms > earlier.at_ms) or nil
      local repeated_ms = repeated and (not earlier.repeated and now or earlier.repeated_ms)
      hosts[run.host] = nil
      jobs.make_room(hosts, MOST_HOSTS, function(failed) return failed.at_ms end)
      hosts[run.host] = { at_ms = now, failure = failure, repeated = repeated, repeated_ms = repeated_ms }
    end
    job.hosts = next(hosts) and hosts or nil
    job.host = text(owner.host)
  end

  -- Ranks a job for eviction: monitored, then failing, then recent jobs stay longest. Mirrors Job::importance.
  local function importance(job)
    return (not job.replaced and every_ms_of(job) > 0 and 2e14 or 0) + (job.failure and 1e14 or 0) + job.at_ms
  end

  -- Lists the jobs, each with its name and schedule, in the order of their handles (their keys in `all`).
  local function listed(all)
    local list = {}
    for handle, job in pairs(all) do
      local line = new_line(string.match(handle, '^[^\t]*'), job, every_ms_of(job))
      list[#list + 1] = { handle = handle, job = job, line = line }
    end
    table.sort(list, function(one, other) return one.handle < other.handle end)
    return list
  end

  local function is_monitored(it)
    return not it.job.replaced
  end

  local function has_schedule(it)
    return is_scheduled(it.line)
  end

  -- Selects the monitored jobs with `name` and, unless the run gave that name, the run's command. Mirrors
  -- Jobs::monitored.
  local function monitored(list, run, name)
    return filter(list, function(it)
      return is_monitored(it) and it.line.name == name and (name == run.given_name or is_command_of(it.job, run))
    end)
  end

  -- Selects the jobs with the run's name, or else the same job from before it had a name. Mirrors Jobs::of_same_job.
  local function of_same_job(list, run)
    local named = monitored(list, run, run.line.name)
    return named[1] and named or monitored(list, run, run.name_before)
  end

  -- Returns the jobs that a manual run counts for, or nil if the run is not manual. Mirrors Jobs::run_by_hand.
  local function run_by_hand(list, run)
    if is_scheduled(run.line) then
      return nil
    end
    local same_job = of_same_job(list, run)
    local is_unnamed_reader = run.line.name == SHARED and not run.given_name
    if not (is_unnamed_reader or filter(same_job, has_schedule)[1]) then
      return nil
    end
    return filter(same_job, function(it) return not (run.owner.backfill or run.owner.ahead and it.job.once_per) end)
  end

  -- Whether the run uses a former name or schedule of the listed job. Mirrors Job::is_successor_of.
  local function is_successor_of(it, run)
    local is_same = run.given_name or is_command_of(it.job, run)
    local is_close = it.line.name == run.line.name or has_schedule_of(it.line, run.line)
    local former_lines = it.job.edits and it.job.edits.lines or {}
    local has_replaced = filter(former_lines, function(line) return matches(line, run.line) end)[1]
    return is_monitored(it) and has_replaced and is_same and is_close
  end

  -- Finds the job that the run renames or reschedules. Another schedule is replaced only if the run's name and schedule
  -- are unknown so far (`is_new`). Mirrors Jobs::predecessor.
  local function predecessor(list, run, is_new)
    local before_name = monitored(list, run, run.name_before)
    local renamed = filter(before_name, function(it) return has_schedule_of(it.line, run.line) end)[1]
    local same_job = of_same_job(list, run)
    local scheduled = filter(same_job, has_schedule)
    local others = filter(same_job, function(it) return not has_schedule(it) end)
    return renamed or is_new and #scheduled == 1 and scheduled[1] or others[#others]
  end

  -- Whether the run undoes an edit of the only schedule of the listed job. Mirrors Jobs::reverts.
  local function reverts(list, run, it)
    local takes_turns = run.began_ms < (it.job.edits.lapses_ms or 0)
    return it.line.name == run.line.name and predecessor(list, run, true) == it and not takes_turns
  end

  -- Decides how the run relates to the listed jobs, and changes nothing. The enum Relation describes the cases. Mirrors
  -- Jobs::relation.
  local function relation(list, run)
    local by_hand = run_by_hand(list, run)
    if by_hand then
      return { case = 'Manual', items = by_hand }
    end
    local matching = filter(list, function(it) return matches(it.line, run.line) end)
    local known = filter(matching, is_monitored)[1] or matching[1]
    if known and is_monitored(known) then
      return { case = 'Known', item = known }
    end
    local successor = filter(list, function(it) return is_successor_of(it, run) end)[1]
    if successor and not has_reached(successor.job.edits, run) then
      return { case = 'Behind', item = successor }
    elseif not successor and known and not (known.job.expected and known.job.expected.retired) then
      return { case = 'Known', item = known }
    elseif not successor and known and run.is_skip then
      return { case = 'Manual', items = {} }
    elseif successor and not known and reverts(list, run, successor) then
      return { case = 'Reverted', item = successor }
    elseif successor or known then
      return { case = 'Returned', retired = known, successor = successor, predecessor = predecessor(list, run, false) }
    end
    local edited = predecessor(list, run, true)
    return edited and { case = 'Edited', item = edited } or { case = 'New' }
  end

  -- Adds a job under a unique handle, evicting a job if the table is full. Mirrors Jobs::insert.
  local function insert(all, name, job)
    jobs.make_room(all, MOST_JOBS, importance)
    local handle, number = name, 0
    while all[handle] do
      number = number + 1
      handle = name .. '\t' .. number
    end
    all[handle] = job
  end

  -- Removes the job `old`, and returns it edited to the run's name and schedule. Mirrors Jobs::take_over.
  local function take_over(all, old, run)
    all[old.handle] = old.line.name ~= run.line.name and retired(old.line, run.at_ms) or nil
    edit(old.job, old.line, run.line)
    return old.job
  end

  -- Flags the jobs that a run of rlock 0.4 seems to rename or reschedule. Mirrors Job::keep_replaced_for_0_4.
  local function keep_replaced_for_0_4(all, run)
    local is_of_0_4 = run.line.timetable and not run.line.schedule
    for _, it in ipairs(filter(listed(all), is_monitored)) do
      local are_unnamed = it.line.name == '' and run.line.name == ''
      local is_renamed = it.line.name ~= run.line.name and is_command_of(it.job, run) and not it.job.failure
      it.job.replaced = is_of_0_4 and run.owner.expect_ms == every_ms_of(it.job) and (are_unnamed or is_renamed) or nil
    end
  end

  -- Changes the jobs as the run's relation to them (`found`) demands. Returns the jobs that the run counts for, and
  -- whether it has their name and schedule. Mirrors Jobs::apply.
  local function apply(all, found, run)
    local job = {}
    if found.case == 'Known' then
      return { found.item }, true
    elseif found.case == 'Manual' then
      return found.items, false
    elseif found.case == 'Behind' then
      note_behind(found.item.job.edits, run)
      return { found.item }, false
    elseif found.case == 'Edited' then
      job = take_over(all, found.item, run)
    elseif found.case == 'Reverted' then
      local old = found.item.job
      local lapses_ms = every_ms_of(old) > 0 and math.max(old.expected.due_ms or 0, old.at_ms + every_ms_of(old)) or nil
      job = take_over(all, found.item, run)
      job.edits.lapses_ms = lapses_ms
      forget_replaced(job, run.line)
    elseif found.case == 'Returned' then
      if found.successor then
        forget_replaced(found.successor.job, run.line)
      end
      if found.retired then
        all[found.retired.handle] = nil
      end
      if found.predecessor then
        job = take_over(all, found.predecessor, run)
      end
    elseif found.case == 'New' then
      keep_replaced_for_0_4(all, run)
    end
    insert(all, run.line.name, job)
    return { { job = job } }, true
  end

  local function include(items, it)
    if not filter(items, function(other) return other.job == it.job end)[1] then
      items[#items + 1] = it
    end
  end

  -- Whether the keys of a job's --once-per agree with the run's in all that is known of both. Mirrors KeySet::matches.
  local function has_keys(once_per, owner)
    local keys, set = once_per.keys or {}, owner.set or {}
    for at, key in ipairs(keys.listed or {}) do
      if set[at] and set[at] ~= key then
        return false
      end
    end
    return (keys.size or 0) == (owner.set_size or 0)
  end

  -- Notes the ID of --once in the jobs whose period the run has done, and returns them as a set. If it `has_result`,
  -- those that have failed for that ID are added to `items`. Mirrors Job::period_done_by and Job::add_period.
  local function add_period(all, run, items, has_result)
    local id, done = not text(run.owner.once_per) and text(run.owner.once), {}
    if not (id and has_done(run) and string.find(id, '^%d%d%d%d%-')) then
      return done
    end
    for _, it in ipairs(filter(listed(all), is_monitored)) do
      local job = it.job
      if job.once_per and it.line.name == (run.given_name or '') and has_keys(job.once_per, run.owner) then
        job.manual = job.manual or {}
        local ids = job.manual.ids or {}
        local at_ms = math.max(ids[id] or 0, run.at_ms)
        ids[id] = nil
        jobs.make_room(ids, MOST_IDS, tonumber)
        ids[id] = at_ms
        job.manual.ids = ids
        done[job] = true
        if has_result and job.failure and owner_of(job.failure).once == id then
          include(items, it)
        end
      end
    end
    return done
  end

  -- Notes the run's ID in the jobs whose period it has marked as done, and adds those jobs to `items`.
  local function add_marked(all, run, items)
    for _, it in ipairs(listed(all)) do
      if is_monitored(it) and filter(run.entry.marked, function(line) return matches(line, it.line) end)[1] then
        it.job.done = text(run.owner.once)
        include(items, it)
      end
    end
  end

  -- Adds a run to its job. `is_latest`: no later run has overtaken it. Mirrors Jobs::add.
  function jobs.add(all, entry, json, now, is_skip, is_latest)
    local is_json, owner = pcall(cjson.decode, '{' .. entry.record .. '}')
    if not is_json then
      return
    end
    local given_name = text(owner.once_name)
    local default_name = entry.limit == 0 and SHARED or ''
    local run = {
      entry = entry,
      owner = owner,
      line = new_line(given_name or default_name, owner, not owner.due_ms and owner.expect_ms),
      given_name = given_name,
      name_before = given_name and default_name,
      host = text(owner.host) or '',
      at_ms = now,
      began_ms = math.max(now - (entry.held_ms or 0) - (entry.waited_ms or 0), 0),
      is_skip = is_skip,
    }
    local items, is_own = apply(all, relation(listed(all), run), run)
    if entry.marked then
      add_marked(all, run, items)
    end
    if is_latest and not is_skip and entry.result == 'succeeded' then
      for _, job in pairs(all) do
        local refused = job.failure and refused_run(job.failure)
        if refused and (owner.cmd == refused.cmd or marks(owner, refused)) then
          job.failure = nil
        end
      end
    end
    local has_period = add_period(all, run, items, is_latest and not is_skip)
    for at, it in ipairs(items) do
      it.job.at_ms = now
      if is_own and at == 1 then
        add_own(it.job, run)
      elseif entry.result == 'succeeded' and not (has_period[it.job] and owner.backfill) then
        add_by_hand(it, run, has_period[it.job])
      end
      if is_latest and not is_skip then
        add_result(it.job, run, json)
      end
    end
  end

  -- Retires the job with the name and schedule in `line`. Mirrors Jobs::retire.
  function jobs.retire(all, line, now)
    for _, it in ipairs(listed(all)) do
      all[it.handle] = not matches(it.line, line) and it.job or nil
    end
    insert(all, line.name, retired(line, now))
  end

  -- Removes every failure for which `if_kept` returns nil. Mirrors Jobs::retain_failures.
  function jobs.retain_failures(all, if_kept)
    for _, job in pairs(all) do
      local hosts = job.hosts or {}
      for host, failed in pairs(hosts) do
        hosts[host] = if_kept(failed.failure) and failed
      end
      job.hosts = next(hosts) and hosts or nil
      job.failure = if_kept(job.failure)
    end
  end

  return jobs
end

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

  -- Stores the per-job state beside the key's totals in `totals`. Mirrors Totals::set_jobs.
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

  -- Adds an entry to the key's totals and the log, as text because cjson would round its token. Mirrors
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
