-- The health of each job on a key, as history/jobs.rs and history/due.rs describe it. The script starts here.

local jobs = {}
do
  local MOST_JOBS = 32
  local MOST_HOSTS = 8

  local function text(value)
    return type(value) == 'string' and value or nil
  end

  local function make_room(all, most)
    local count, oldest = 0, nil
    for name, item in pairs(all) do
      count = count + 1
      if not oldest or item.at_ms < all[oldest].at_ms or item.at_ms == all[oldest].at_ms and name < oldest then
        oldest = name
      end
    end
    if count >= most then
      all[oldest] = nil
    end
  end

  -- Expectation::after.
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

  -- Job::follow_timetable.
  local function follow_timetable(job, entry, owner, now)
    local has_succeeded = entry.result == 'succeeded'
    local is_done = has_succeeded or entry.outcome == 'already_done'
    local old, new = job.due, entry.due
    job.expected = jobs.expected_after(job.expected, entry, now)
    if old and new and old.timetable == new.timetable then
      if has_succeeded and old.next_ms < new.period_ms then
        job.missed_ms = old.next_ms
        job.resumed_ms = now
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
    local has_interval = owner.expect_ms and not owner.due_ms
    local has_made_up = old and now >= old.next_ms and (has_succeeded or owner.expect_ms)
    if new or is_done and (has_interval or has_made_up) then
      job.due = new
    end
    job.first_limit_ms = not job.due and not is_done and (job.first_limit_ms or owner.overdue_ms) or nil
  end

  -- Job::track_health.
  local function track_health(job, entry, owner, json, now)
    local host = text(owner.host) or ''
    local hosts = job.hosts or {}
    local failure = string.sub(json, 1, -2) .. string.format(',"at_ms":%.0f}', now)
    if entry.result == 'succeeded' then
      job.success_ms = now
      job.failure = nil
      hosts[host] = nil
    elseif entry.result ~= 'released' and (owner.once or owner.expect_ms) then
      job.failure = failure
    end
    local was_told_to_stop = entry.cause == 'stopped' or entry.outcome == 'interrupted'
    if (entry.result == 'failed' or entry.result == 'lost') and not was_told_to_stop then
      local earlier = hosts[host]
      local repeated = earlier and (earlier.repeated or (job.success_ms or 0) > earlier.at_ms) or nil
      hosts[host] = nil
      make_room(hosts, MOST_HOSTS)
      hosts[host] = { at_ms = now, failure = failure, repeated = repeated }
    end
    job.hosts = next(hosts) and hosts or nil
    job.cmd = text(owner.cmd)
    job.host = text(owner.host)
  end

  local function is_unnamed(name)
    return name == '' or string.sub(name, 1, 1) == '\t'
  end

  -- Jobs::entry_of_unnamed.
  local function entry_of_unnamed(all, owner)
    local best, best_rank
    for name, job in pairs(all) do
      local has_timetable = owner.timetable and job.timetable == owner.timetable
      local has_args = owner.args and job.args == owner.args
      local is_possible = not job.replaced and not (owner.timetable and job.timetable)
      if is_unnamed(name) and (has_timetable or has_args or is_possible) then
        local likeness = (has_timetable and 4 or 0) + (has_args and 2 or 0) + (job.cmd == text(owner.cmd) and 1 or 0)
        local rank = likeness * 1e14 + job.at_ms
        if not best or rank > best_rank or rank == best_rank and name > best then
          best, best_rank = name, rank
        end
      end
    end
    return best or owner.timetable and all[''] and string.format('\t%.0f', owner.timetable) or ''
  end

  -- Job::may_have_become.
  local function may_have_become(job, owner, name)
    local own_ms, new_ms = job.expected and job.expected.every_ms or 0, owner.expect_ms or 0
    if math.max(own_ms, new_ms) * 2 >= math.min(own_ms, new_ms) * 7 then
      return false
    elseif is_unnamed(name) and not text(owner.once_name) then
      return true
    end
    local is_alike = is_unnamed(name) and job.cmd == text(owner.cmd) or job.args and job.args == owner.args
    return is_alike and not job.failure
  end

  -- Jobs::add, which returns the jobs. `is_tracked`: the run is no skip, and no later run has overtaken it.
  function jobs.add(all, entry, json, now, is_tracked)
    local is_json, owner = pcall(cjson.decode, '{' .. entry.record .. '}')
    if not is_json then
      return all
    end
    all = all or {}
    local name = text(owner.once_name) or entry_of_unnamed(all, owner)
    if not all[name] then
      for other, job in pairs(all) do
        job.replaced = job.replaced or may_have_become(job, owner, other) or nil
      end
      make_room(all, MOST_JOBS)
      all[name] = {}
    end
    local job = all[name]
    job.at_ms = now
    job.replaced = nil
    job.timetable = owner.timetable or job.timetable
    job.args = owner.args or job.args
    follow_timetable(job, entry, owner, now)
    if is_tracked then
      track_health(job, entry, owner, json, now)
    end
    return all
  end
end

