
-- Short ways for the ordinary life of an exclusive claim: it takes a free key, confirms a grant, and drops the
-- key, for nobody or for the next exclusive claim. Lua creates a script's functions anew at every call, so an answer
-- from here saves the cost of all those in claim.lua.
--
-- A short way does exactly what claim.lua would, and leaves any other case to it. tests/store/same/short.rs
-- compares the two on random histories.

do
  -- Whether serving would stop at the waiter of this rank, or find none; and that waiter.
  local function is_settled_at(rank)
    local who = has_queue and redis.call('ZRANGE', QUEUE, rank, rank)[1]
    local e = who and waiter(who)
    return not who or e and e.ends > now, e
  end

  local function hold(e)
    redis.call('SET', KEY, encode(e))
    redis.call('PEXPIREAT', KEY, int(e.ends))
  end

  local function grant(e, lease)
    e.token = math.max(stored_number() + 1, now_us)
    redis.call('SET', TOKEN, int(e.token), 'PX', WEEK)
    log.event(now, 'acquired', e, 'waited_ms', now - e.since)
    e.since, e.ends = now, now + lease
    hold(e)
  end

  local name = ARGV[1]
  local holds = sole and sole.id == id and now < sole.ends and sole.ends <= now + sole.ttl
  local is_ordinary, head = false, nil
  if (name == 'ask' or name == 'drop') and (holds or kind == 'none') and not (trace or waiters_outlast_heartbeat()) then
    is_ordinary, head = is_settled_at('0')
  end

  if is_ordinary and name == 'ask' and not holds and not head and ARGV[4] == '1' then
    local e = new_entry()
    log.expired(now, parse)
    grant(e, ttl)
    log.holder(id, e.text)
    return { 'granted', now, int(e.token), ttl }
  end

  if is_ordinary and name == 'ask' and holds and redis.call('PEXPIRE', TOKEN, WEEK) == 1 then
    sole.ends, sole.ttl = math.max(sole.ends, now + ttl), math.max(sole.ttl, ttl)
    hold(sole)
    log.holder(id, sole.text)
    return { 'granted', now, int(sole.token), sole.ends - now }
  end

  if is_ordinary and name == 'drop' and holds and (not head or head.limit == 1 and is_settled_at('1')) then
    log.note(now)
    log.event(now, 'released', sole, 'held_ms', now - sole.since)
    bury(now, math.max(sole.ends, now + ttl))
    if head then
      redis.call('DEL', WAKE)
      unqueue(head.id)
      grant(head, math.min(head.ttl, WINDOW))
      wake(head.id, 'granted')
    else
      redis.call('DEL', WAKE, KEY, HOLDERS, INDEX)
    end
    return { 'held', now, sole.text }
  end
end
