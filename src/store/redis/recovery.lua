
-- Puts back the holders that the server has lost, from the pins and from the client's witness. recovery.rs has the rule.
--
-- AWAITED is a sorted set of holders that others have seen and that have not been heard from since the loss, scored by
-- the end of their leases. Its member `count:N` stands for holders that no witness could name, until N hold again.

local recovery = {}
do
  local NONE, PROVEN, UNPROVEN = 0, 1, 2
  -- The witness.
  local KIND, SEEN = ARGV[10], tonumber(ARGV[11] or 0)
  local TOTAL, SHOWN = tonumber(ARGV[12] or 0), tonumber(ARGV[13] or 0)
  local reclaim = NONE

  local function is_buried(who)
    return redis.call('ZSCORE', GONE, who)
  end

  local function await(who, ends)
    redis.call('ZADD', AWAITED, int(ends), who)
    redis.call('PEXPIREAT', AWAITED, int(tonumber(redis.call('ZREVRANGE', AWAITED, '0', '0', 'WITHSCORES')[2])))
  end

  -- How much longer holders are awaited, at most.
  local function awaited_left()
    local all, left = AWAITED and redis.call('ZRANGE', AWAITED, '0', '-1', 'WITHSCORES') or {}, 0
    for at = 1, #all, 2 do
      local who, ends = all[at], tonumber(all[at + 1])
      local total = tonumber(string.match(who, '^count:(%d+)$') or '')
      if ends <= now or is_buried(who) or total and count >= total then
        redis.call('ZREM', AWAITED, who)
      else
        left = math.max(left, ends - now)
      end
    end
    return left
  end

  -- Whether nothing new is granted.
  function recovery.is_on()
    return AWAITED and (server.grace_left() > 0 or awaited_left() > 0)
  end

  -- Logs that a holder has its lock again. In a grace, nobody else can have had it.
  function recovery.reclaimed(e)
    reclaim = server.grace_left() > 0 and PROVEN or UNPROVEN
    log.holder(e.id, e.text)
    if reclaim == UNPROVEN then
      return log.unproven(e)
    end
    log.event(now, 'restored', e, 'held_ms', 0)
  end

  -- A holder that may have left before the loss, and so made room for a permit that is now reclaimed.
  local function unconfirmed()
    for _, who in ipairs(redis.call('ZRANGE', AWAITED, '0', '-1')) do
      local e = find(who)
      if e then
        return e
      end
    end
    local e = nth(BY_RENEWAL, 1)
    return e and e.ends - e.ttl < server.began() and e
  end

  -- Two claims that exclude each other never held together, so the one granted earlier has ended.
  local function make_room(e, is_own)
    while count > 0 and not fits(e.limit) do
      local is_exclusive = e.limit == 1 or sole
      local other = is_exclusive and nth(BY_AGE, count) or is_own and unconfirmed()
      if not other or is_exclusive and other.since > e.since then
        return false
      end
      leave(other)
      if is_exclusive then
        redis.call('ZREM', AWAITED, other.id)
      elseif not redis.call('ZSCORE', AWAITED, other.id) then
        await(other.id, math.max(other.ends, now + other.ttl))
      end
    end
    return fits(e.limit)
  end

  local function put_back(e)
    -- The server may have gone back to a time when the claim still waited.
    unqueue(e.id)
    keep_number(math.max(number, e.token))
    put(e)
  end

  local function restore_pinned()
    for _, e in ipairs(pins.prune()) do
      -- Version 0.1 ends a claim without removing its pin.
      if e.token < number or is_buried(e.id) and not e.is_kept then
        pins.remove(e.id)
      else
        foreign = false
        if fits(e.limit) then
          put_back(e)
        end
      end
    end
  end

  -- The client is certain that its own lease has not run out.
  local function restore_own(e)
    local held = find(id)
    e.ends = math.max(e.ends, now + 1)
    if held and held.ends < e.ends then
      held.ends = e.ends
      put(held)
    elseif not held and e.token >= number and make_room(e, true) then
      put_back(e)
      redis.call('ZREM', AWAITED, id)
      recovery.reclaimed(e)
    end
  end

  -- Puts back a holder that the client saw, if it is missing for no ordinary reason. Returns whether it is.
  local function restore_seen(e, has_forgotten)
    local is_running = e.ends > now and now - SEEN < TOMBSTONE
    -- The holder may have renewed just before the loss. That is allowed for only once, or a dead one could stay for ever.
    local seen_end = e.ends
    if e.process and KIND ~= 'recovering' then
      e.ends = math.max(e.ends, now + e.ttl)
    end
    local held = find(e.id)
    if held and is_running and held.ends < seen_end then
      held.ends = e.ends
      put(held)
    end
    if held or e.ends <= now or not (is_running or has_forgotten) then
      return false
    end
    -- A grant that was served to the witness since the loss has not been used yet.
    local served = find(id)
    local is_overtaken = e.token < number and not (served and served.limit == 1 and served.token == number)
    if is_overtaken then
      return true
    elseif served then
      leave(served)
    end
    await(e.id, e.ends)
    if make_room(e, false) then
      put_back(e)
    end
    return true
  end

  local function hear_waiter(holders)
    local stored = tonumber(redis.call('GET', TOKEN) or '')
    local has_forgotten = not stored or stored < holders[1].token
    -- With pins, a missing key was evicted and tells nothing.
    if pins.date_from(SEEN) and server.began() <= SEEN and not (stored and has_forgotten) then
      return
    end
    local is_loss = now - SEEN < HEARTBEAT and not (trace or find(id) or redis.call('ZSCORE', QUEUE, id))
    local longest = 0
    for _, e in ipairs(holders) do
      is_loss = not is_buried(e.id) and restore_seen(e, has_forgotten) or is_loss
      longest = math.max(longest, e.ttl)
    end
    if is_loss and TOTAL > #holders and KIND ~= 'recovering' then
      await('count:' .. TOTAL, now + longest)
    end
  end

  -- Runs before every operation.
  function recovery.restore(name)
    if not AWAITED then
      return
    end
    if count == 0 and (kind == 'none' or value == MARKER) then
      restore_pinned()
    end
    local holders = {}
    for at = 1, SHOWN do
      holders[#holders + 1] = parse(ARGV[13 + at])
    end
    if holders[1] and KIND ~= 'own' then
      hear_waiter(holders)
    elseif holders[1] and trace ~= 'dropped' then
      restore_own(holders[1])
    end
    if name ~= 'condemn' and redis.call('ZSCORE', AWAITED, id) and find(id) then
      redis.call('ZREM', AWAITED, id)
      recovery.reclaimed(find(id))
    end
  end

  -- How long the operation must be put off: it was refused, and may succeed once the holders have had their time.
  function recovery.delay(name, status)
    if not AWAITED then
      return 0
    end
    local is_refused = status == 'waiting' or status == 'busy'
    if name == 'ask' and is_refused and fits(tonumber(ARGV[4])) then
      return server.grace_left()
    end
    local may_be_restored = name == 'renew' and status == 'gone' and not trace and not find(id)
    if may_be_restored and (tonumber(ARGV[7]) or number) >= number and fits(tonumber(ARGV[4])) then
      return math.max(server.grace_left(), awaited_left())
    end
    return 0
  end

  -- Runs after every operation, and wraps its reply. `leased` is the client's entry, if it holds.
  function recovery.wrap(reply, put_off, leased)
    if not AWAITED then
      return reply
    end
    local has_pins = pins.exist()
    if has_pins and count == 0 and redis.call('ZCARD', QUEUE) == 0 then
      pins.delete_if_empty()
    end
    local awaited = (reply[1] == 'waiting' or reply[1] == 'busy') and awaited_left() or 0
    return { 'recovery', put_off, awaited, reclaim, has_pins and 1 or 0, leased and leased.text or '', reply }
  end
end
