
-- The locking rule of claim.rs, applied to the keys of one lock.

local function may_hold(limit)
  return holders.fits(limit) and not recovery.is_on()
end

local function grant(e, lease)
  holders.keep_token(e.limit == 1 and math.max(holders.last_token + 1, now_us) or nil)
  e.token = holders.last_token
  local own = options.of(e.tail)
  if own.wants_slot and not own.slot then
    options.assign_slot(e)
  end
  log.event(now, 'acquired', e, 'waited_ms', now - e.since)
  e.since = now
  e.ends = now + lease
  holders.put(e)
end

-- Caps leases and queue places that end too far ahead because the server's clock was set back.
local function shorten()
  local held = holders.nth(holders.BY_RENEWAL, holders.count)
  while held and held.process and held.ends > now + held.ttl do
    held.ends = now + held.ttl
    holders.put(held)
    held = holders.nth(holders.BY_RENEWAL, holders.count)
  end
  if not waiters_outlast_heartbeat() then
    return
  end
  for _, one in ipairs(redis.call('HVALS', WAITERS)) do
    local e = parse(one)
    if e and e.ends > now + HEARTBEAT then
      e.ends = now + HEARTBEAT
      redis.call('HSET', WAITERS, e.id, encode(e))
    end
  end
  redis.call('PEXPIREAT', WAITERS, int(now + HEARTBEAT))
end

local has_served = false

local function serve()
  local held = holders.nth(holders.BY_END, 1)
  while held and held.ends <= now do
    holders.remove(held)
    -- Log the expiry as a loss, unless the claim was only kept after its command ended, which was logged then.
    if not redis.call('ZSCORE', GONE, held.id) then
      log.event(now, 'lost', held, 'held_ms', held.ends - held.since)
    end
    held = holders.nth(holders.BY_END, 1)
  end
  while has_queue do
    local claim_id = redis.call('ZRANGE', QUEUE, '0', '0')[1]
    local head = claim_id and waiter(claim_id)
    if not claim_id then
      has_queue = false
      redis.call('DEL', WAITERS)
    elseif not head or head.ends <= now then
      holders.unqueue(claim_id)
    elseif may_hold(head.limit) then
      holders.unqueue(claim_id)
      grant(head, math.min(head.ttl, WINDOW))
      wake(claim_id, 'granted')
      has_served = true
    else
      return
    end
  end
end

local function remove()
  local ends = now + ttl
  local reply = { 'unknown', now }
  local held = holders.find(id)
  if held then
    holders.remove(held)
    ends = math.max(ends, held.ends)
    log.event(now, 'released', held, 'held_ms', now - held.since)
    reply = { 'held', now, held.text }
  elseif redis.call('ZSCORE', QUEUE, id) then
    local waited = waiter(id)
    ends = math.max(ends, now + (waited and waited.ttl or 0))
    reply = waited and { 'waited', now, waited.text } or reply
    holders.unqueue(id)
  end
  pins.remove(id)
  add_tombstone(now, ends)
  return reply
end

local function with_holders(reply, most)
  reply[#reply + 1] = holders.count
  for at = 1, math.min(holders.count, most or MOST_SHOWN) do
    local held = holders.nth(holders.BY_AGE, at)
    reply[#reply + 1] = held and held.text
  end
  return reply
end

local operations = {}

-- Its own functions stand inside it, so that no other operation defines them.
function operations.ask()
  local function refresh_waiter(e)
    e.ends = now + HEARTBEAT
    redis.call('HSET', WAITERS, e.id, encode(e))
    pins.add(pins.WAITS, e)
    local ends = int(e.ends)
    redis.call('PEXPIREAT', WAITERS, ends)
    redis.call('PEXPIREAT', QUEUE, ends)
  end

  -- The time until a waiter may be served without any further request.
  local function lapse()
    local blocked = recovery.blocked_left()
    if blocked > 0 then
      return blocked
    end
    local first = holders.nth(holders.BY_END, 1)
    return first and math.max(first.ends - now, 0) or holders.foreign and math.max(redis.call('PTTL', KEY), -1) or -1
  end

  -- Puts a new waiter at the end of the queue or, with the option `next`, behind those that have it too.
  local function enqueue(e, is_next)
    holders.keep_token()
    -- Discard any wake-up left from an earlier place in the queue.
    redis.call('DEL', WAKE)
    if is_next then
      local first = tonumber(redis.call('ZRANGE', QUEUE, '0', '0', 'WITHSCORES')[2] or 1)
      local head = options.next_waiters()
      head[#head + 1] = id
      for at, claim_id in ipairs(head) do
        redis.call('ZADD', QUEUE, int(first + at - 2), claim_id)
      end
    else
      local last = redis.call('ZREVRANGE', QUEUE, '0', '0', 'WITHSCORES')[2]
      redis.call('ZADD', QUEUE, int(tonumber(last or 0) + 1), id)
    end
    refresh_waiter(e)
  end

  -- Builds a waiter's reply. Only the first two waiters get the long list of holders, which bounds the cost.
  local function waiting()
    local position = redis.call('ZRANK', QUEUE, id) + 1
    return with_holders({ 'waiting', now, position, lapse() }, AWAITED and position <= 2 and MOST_WITNESSED)
  end

  local function confirm(held)
    held.ends = math.max(held.ends, now + ttl)
    held.ttl = math.max(held.ttl, ttl)
    holders.put(held)
    holders.keep_token()
    return { 'granted', now, int(held.token), held.ends - now }
  end

  local function superseded(successor_tail)
    return { 'gone', now, successor_tail and string.sub(successor_tail, 2) }
  end

  -- Grants the key to a new claim, or queues it if it waits.
  local function admit(e, waits)
    -- A logged refusal is final, even if its reply was lost: the log accepts only one result per run.
    if not waits and log.has_note() then
      return with_holders({ 'busy', now })
    end
    local own = options.of(e.tail)
    local newer = own.supersede and options.newer_than(own)
    if newer then
      return superseded(newer)
    end
    local is_first = not has_queue or own.next and #options.next_waiters() == 0
    local is_granted = is_first and may_hold(e.limit)
    if not is_granted and not waits then
      return with_holders({ 'busy', now })
    end
    check_commands()
    local has_displaced = own.supersede and not options.successor() and options.displace(e.tail)
    if is_granted then
      grant(e, ttl)
    else
      enqueue(e, own.next)
    end
    -- Serve the queue, because a superseded waiter may have blocked others.
    if has_displaced then
      serve()
    end
    if is_granted then
      return { 'granted', now, int(e.token), ttl }
    end
    local served = has_displaced and holders.find(id)
    return served and confirm(served) or waiting()
  end

  local function acquire(entry, waits)
    if own_tombstone then
      return superseded(options.successor())
    end
    local held = holders.find(id)
    if held then
      return confirm(held)
    elseif not (has_queue and redis.call('ZRANK', QUEUE, id)) then
      return admit(entry, waits)
    elseif not waits then
      holders.unqueue(id)
      serve()
      return with_holders({ 'busy', now })
    end
    holders.keep_token()
    refresh_waiter(waiter(id) or entry)
    return waiting()
  end

  local entry = new_entry()
  local reply = acquire(entry, request.waits)
  if reply[1] ~= 'gone' and options.of(entry.tail).by_arrival then
    options.note_arrival()
  end
  return reply
end

function operations.drop()
  -- Discard a grant's unread wake-up, but keep a revocation's: the holder still needs it.
  if own_tombstone ~= 'condemned' then
    redis.call('DEL', WAKE)
  end
  local reply = remove()
  serve()
  return reply
end

local is_cut_short = false

on_demand(operations, function()
  function operations.renew()
    if own_tombstone then
      return { own_tombstone == 'condemned' and 'condemned' or 'gone', now }
    end
    local held = holders.find(id)
    local given = request.token
    local entry = new_entry()
    local slot = options.of(entry.tail).slot
    if held and (given and given < held.token or slot and slot ~= options.of(held.tail).slot) then
      -- The renewed lease has expired: the stored entry is a new grant to a delayed acquire request.
      return { 'gone', now }
    elseif held then
      held.ends = math.max(held.ends, now + ttl)
      held.ttl = math.max(held.ttl, ttl)
      held.process = held.process or request.has_process
      held.token = math.max(held.token, given or 0)
      holders.put(held)
      holders.keep_token(held.token > holders.last_token and held.token or nil)
      local reply = { 'renewed', now, held.ends - now, 0 }
      if not given and options.of(entry.tail).build then
        reply[5] = options.announce(entry.tail)
        serve()
      end
      return reply
    end
    local has_last_token = given and given >= holders.last_token
    if not has_last_token or has_queue or not may_hold(entry.limit) or not options.may_take_back(slot) then
      return { 'gone', now }
    end
    local is_proven = recovery.shows_no_grant_after(given, entry.limit)
    holders.keep_token(given)
    entry.token = given
    entry.ends = now + ttl
    holders.put(entry)
    if is_proven then
      log.event(now, 'restored', entry, 'held_ms', 0)
    else
      recovery.reclaimed(entry)
    end
    return { 'renewed', now, ttl, 1 }
  end

  -- A ttl of 0 leaves the lease as it is.
  function operations.amend()
    local held = holders.find(id)
    if not held or string.sub(held.tail, 2) ~= request.expected then
      return { 'gone', now }
    end
    held.tail = new_entry().tail
    if ttl > 0 then
      held.ttl = held.process and request.ttl_with_process or ttl
      is_cut_short = now + held.ttl < held.ends
      held.ends = now + held.ttl
    end
    if is_cut_short then
      recovery.forget_seen()
    end
    holders.put(held)
    return { 'renewed', now, held.ends - now, 0 }
  end

  -- Changes no claim. Like every operation, it logs the expired leases, and then the request's entry.
  function operations.append()
    return { 'unknown', now }
  end

  function operations.finish()
    local held = holders.find(id)
    if not held or own_tombstone == 'condemned' then
      remove()
      serve()
      return { own_tombstone == 'condemned' and 'condemned' or 'gone', now }
    end
    local ends = now + request.lease_left
    if own_tombstone then
      -- A repeated request to keep the key after the command must not extend the lease. It comes if the first reply was
      -- lost, or this request was delayed.
      ends = math.min(ends, held.ends)
    else
      log.event(now, 'released', held, 'held_ms', ends - held.since)
    end
    add_tombstone(ends, held.ends)
    held.ends = ends
    held.process = false
    held.is_kept = true
    is_cut_short = true
    holders.put(held)
    serve()
    return { 'renewed', now, ends - now, 0 }
  end

  function operations.condemn()
    local held = holders.find(id)
    local reply = nil
    if held and held.process then
      reply = { 'marked', now, held.ends - now }
      put_tombstone(held.ends + math.max(ttl - held.ttl, 0) + TOMBSTONE, true)
      log.event(now, 'condemned', held, 'held_ms', now - held.since)
      wake(id, 'condemned')
    elseif held or redis.call('ZSCORE', QUEUE, id) then
      remove()
      reply = { 'dropped', now }
    else
      put_tombstone(now + ttl + TOMBSTONE, true)
      reply = { 'unknown', now }
    end
    serve()
    return reply
  end
end)

-- Wakes waiters if a lease may end before their next poll: a shortened lease, or the brief first lease (WINDOW) of a
-- waiter that may be dead. Only long waits poll less often than WINDOW. Wakes three, since they may be dead too; after
-- three such leases, dead waiters have nearly expired.
local function alert_waiters()
  if not (has_queue and (has_served or is_cut_short)) then
    return
  end
  for position, claim_id in ipairs(redis.call('ZRANGE', QUEUE, '0', '2')) do
    -- Parse an entry only if its start calls for a wake-up.
    local text = claim_id ~= id and redis.call('HGET', WAITERS, claim_id) or ''
    local since = string.match(text, '^since_ms":(%d+)', string.find(text, 'since_ms":', 1, true))
    if since and ((is_cut_short and position == 1) or now - since >= LONG_WAIT) and waiter(claim_id) then
      wake(claim_id, 'next')
    end
  end
end

local function apply(name, operation)
  holders.load()
  recovery.restore(name)
  if holders.count == 0 then
    log.expired(now, parse)
  end
  shorten()
  serve()
  if name ~= 'ask' then
    log.note(now)
  end
  local reply = operation()
  holders.save()
  holders.keep_token_beyond_lease()
  alert_waiters()
  local leased = (reply[1] == 'granted' or (reply[1] == 'renewed' and name == 'renew')) and holders.find(id)
  local own = leased and options.of(leased.tail)
  if own and (own.slot or own.build) then
    options.remember(leased, own, reply[1] == 'granted')
    reply[5] = reply[5] or own.slot
  end
  local put_off = recovery.delay(name, reply[1])
  if leased and leased.ttl > 0 then
    log.holder(id, leased.text)
  elseif reply[1] == 'busy' and put_off == 0 then
    log.note(now)
  end
  if name == 'ask' and (reply[1] == 'busy' or reply[1] == 'gone') then
    -- Make a dummy write: since Redis 7.2, WAIT confirms only a call that has written something.
    redis.pcall('HSET', WAITERS, '', '')
    redis.pcall('HDEL', WAITERS, '')
  end
  return totals.wrap(recovery.wrap(reply, put_off, leased))
end

-- A fold changes only the totals.
if request.fold then
  totals.store_fold(cjson.decode(request.fold), now)
  return totals.wrap({ 'folded', now })
end

-- A quorum's request goes on to vote.lua.
if not request.ballot then
  return apply(request.operation, operations[request.operation])
end
