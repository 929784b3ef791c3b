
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
