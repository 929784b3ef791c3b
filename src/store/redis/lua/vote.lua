
-- The end of the script: what a server does as one of a quorum. store/quorum.rs describes the protocol.
--
-- The claim's STEP is 2n after the write-back of try n, and 2n + 1 after its undo. It tells a late request from a
-- current one. AGE has a run id, how long that process had been up, and when that was.

local try = request.ballot.try
local sit_out = request.ballot.sit_out
local step = tonumber(redis.call('GET', STEP) or 0) or 0

-- Returns jemalloc's uptime. Unlike INFO's, it ignores steps of the wall clock, but takes milliseconds to read.
local function steady_age()
  local stats = redis.pcall('MEMORY', 'MALLOC-STATS')
  local ns = type(stats) == 'string' and string.match(stats, '\nuptime: (%d+)')
  return ns and math.floor(tonumber(ns) / 1000000)
end

-- Returns the server's uptime, cached in a Redis key. The wall clock decides when to reread it, and never lowers it.
local function age_of(run, uptime)
  local seen, age, at = string.match(redis.call('GET', AGE) or '', '^(%x+) (%d+) (%d+)$')
  if seen ~= run then
    -- The uptime is a difference of whole seconds, so it may be up to one too large.
    age = steady_age() or math.max(uptime - 1, 0) * SECOND
  elseif tonumber(age) >= sit_out then
    return tonumber(age)
  else
    age = age + math.max(now - at, 0)
    age = age >= sit_out and steady_age() or age
  end
  redis.call('SET', AGE, run .. ' ' .. int(age) .. ' ' .. int(now), 'PX', DAY)
  return age
end

if sit_out > 0 then
  local info = redis.pcall('INFO', 'server')
  local uptime = type(info) == 'string' and tonumber(string.match(info, 'uptime_in_seconds:(%-?%d+)'))
  if not uptime then
    return { 'ageless', now, type(info) == 'table' and info.err or '' }
  end
  local left = sit_out - age_of(string.match(info, 'run_id:(%x+)') or '', uptime)
  if left > 0 then
    return { 'young', now, left }
  end
end

-- Whether `e` is a vote: a brief reservation, stored as a holder with ttl 0. It only blocks other tries, and is not
-- logged.
local function is_vote(e)
  return e.ttl == 0
end

local log_any = log.event
function log.event(at, event, e, ...)
  if not is_vote(e) then
    log_any(at, event, e, ...)
  end
end

-- Removes other claims' brief reservations to make room for the claim that won the quorum's vote, which would otherwise
-- hold only a bare majority of the servers.
local function evict_votes(limit)
  for at = may_hold(limit) and 0 or holders.count, 1, -1 do
    local e = holders.nth(holders.BY_END, at)
    if e and is_vote(e) then
      holders.remove(e)
    end
  end
end

local function has_room(limit)
  return not has_queue and may_hold(limit)
end

local of_try = {}

-- Votes for a claim by reserving the key briefly on this server, and proposes a token. The key's last token stays, or a
-- try that wins no majority would keep the real holder from being restored here.
function of_try.ask(held)
  local e = new_entry()
  if own_tombstone then
    return { 'gone', now }
  elseif held then
    return { 'granted', now, int(held.token), ttl }
  elseif not has_room(e.limit) then
    return with_holders({ 'busy', now })
  end
  check_commands()
  e.process = false
  e.ttl = 0
  e.ends = now + ttl
  holders.put(e)
  return { 'granted', now, int(e.limit == 1 and math.max(holders.last_token + 1, now_us) or holders.last_token), ttl }
end

-- Stores the token and full lease of a claim that a majority of the quorum has voted for. Exclusion and token order
-- depend only on this step, not on the vote.
function of_try.renew(held)
  local e = held or new_entry()
  local given = request.token
  local is_overtaken = e.limit == 1 and given < (held and holders.last_token or holders.last_token + 1)
  if own_tombstone or step > 2 * try or is_overtaken then
    return { 'gone', now }
  end
  evict_votes(e.limit)
  if not held and not has_room(e.limit) then
    return { 'gone', now }
  end
  e.token = math.max(e.token, given)
  e.ends = math.max(e.ends, now + ttl)
  e.ttl = math.max(e.ttl, ttl)
  holders.keep_token(math.max(holders.last_token, given))
  holders.put(e)
  if not held then
    log.event(now, 'acquired', e, 'waited_ms', request.ballot.waited)
  end
  if not held or step > 0 then
    redis.call('SET', STEP, int(2 * try), 'PX', TOMBSTONE)
  end
  return { 'renewed', now, e.ends - now, 0 }
end

-- Undoes a try that won no majority of the quorum. Leaves no tombstone, since the claim retries. Never removes a holder
-- whose tries are over, which a missing STEP key shows.
function of_try.drop(held)
  if step <= 2 * try and (step > 0 or not held) and not own_tombstone then
    redis.call('SET', STEP, int(2 * try + 1), 'PX', TOMBSTONE)
    if held then
      holders.remove(held)
      log.forget(id)
    end
  end
  return { 'unknown', now }
end

return apply(request.operation, function()
  local held = holders.find(id)
  if held and is_vote(held) then
    holders.remove(held)
    held = nil
  end
  if try > 0 then
    return of_try[request.operation](held)
  end
  -- Once the claim has stopped trying for a majority, keep a delayed undo of a failed try from removing its entry: a
  -- renewal may rely on that entry.
  redis.call('DEL', STEP)
  if request.operation == 'renew' and not held and request.token then
    evict_votes(request.limit)
  end
  return operations[request.operation]()
end)
