
-- Puts back the holders that the server has lost, from their eviction-proof copies (pins.lua) and from what the client
-- last saw. recovery.rs describes how.
--
-- AWAITED is a sorted set of holders that others have seen and that have not been heard from since the loss, scored by
-- the end of their leases. One that is put back keeps its own place, like any holder. Only a member without an entry
-- blocks the whole key. `hash` stands for holders that nobody could name, and lasts for one grace. If a waiter has
-- counted them, `count:N` also lasts until N hold again or have left a tombstone.
--
-- CLEARED has the time of the last `force-release --now`, or of the last amendment that has shortened a lease. What a
-- waiter saw before then is not put back, and a holder does not put back its longer lease.
--
-- A missing TOKEN shows a waiter that the server has lost data, but any claim creates it again. So CREATED has the time
-- of that for a minute, unless the new token shows it.

local recovery = {
  -- Whether this request has put its own claim back: 0 if not, or else PROVEN or UNPROVEN.
  reclaim = 0,
  -- False if AWAITED is known to be empty.
  may_await = AWAITED ~= nil,
}
local witness = request.witness

local function has_tombstone(claim_id)
  return redis.call('ZSCORE', GONE, claim_id)
end

local function has_lost_hash()
  return holders.foreign and value == MARKER and redis.call('HLEN', HOLDERS) == 0
end

local function token_created_at()
  return tonumber(redis.call('GET', CREATED) or '') or 0
end

-- What every request does.
do
  local lacked_token = AWAITED and holders.last_token == 0 and not redis.call('GET', TOKEN)

  -- Prunes AWAITED, the lost holders that have yet to reclaim. Returns the longest remaining wait for any holder, and
  -- for any holder without an entry.
  local function awaited_left()
    local all = recovery.may_await and redis.call('ZRANGE', AWAITED, '0', '-1', 'WITHSCORES') or {}
    local left = 0
    local blocked = 0
    for at = 1, #all, 2 do
      local claim_id = all[at]
      local ends = tonumber(all[at + 1])
      local total = tonumber(string.match(claim_id, '^count:(%d+)$') or '')
      if ends <= now or has_tombstone(claim_id) or total and holders.count + redis.call('ZCARD', GONE) >= total then
        redis.call('ZREM', AWAITED, claim_id)
      else
        left = math.max(left, ends - now)
        if ends - now > blocked and not holders.find(claim_id) then
          blocked = ends - now
        end
      end
    end
    recovery.may_await = left > 0
    return left, blocked
  end

  -- How much longer missing holders block the whole key.
  function recovery.blocked_left()
    return select(2, awaited_left())
  end

  -- Whether a grace or a missing holder blocks new grants.
  function recovery.is_on()
    return AWAITED and (server.grace_left() > 0 or recovery.blocked_left() > 0)
  end

  local function note_token_creation(is_waiting)
    if lacked_token and holders.last_token < now_us and redis.call('GET', TOKEN) then
      redis.call('SET', CREATED, int(now), 'PX', TOMBSTONE)
    elseif is_waiting and token_created_at() > now then
      -- Delete a creation time in the future (the clock was set back), which would look like a new data loss.
      redis.call('DEL', CREATED)
    end
  end

  -- Restores lost holders from their eviction-proof copies and from what the client saw. Runs before every operation.
  function recovery.restore(name)
    if not AWAITED then
      return
    end
    -- The grace of a promoted server runs from the first request, even one that needs no grant.
    server.promoted_at()
    awaited_left()
    if pins.exist() and (kind == 'none' or has_lost_hash()) then
      recovery.restore_pinned()
    end
    local seen = {}
    -- Fast path: restore nothing if the key holds exactly the entry that its holder remembers.
    local is_intact = witness.kind == 'own' and sole and sole.text == witness.entries[1]
    for at = 1, is_intact and 0 or #witness.entries do
      seen[#seen + 1] = parse(witness.entries[at])
    end
    if seen[1] and witness.kind ~= 'own' then
      recovery.restore_from_waiter(seen)
    elseif seen[1] and own_tombstone ~= 'dropped' then
      recovery.restore_own(seen[1])
    end
    -- Only a renewal, or a request that reports its own lease, counts as a reclaim. Any other acquire request just
    -- takes up a grant, and the remaining requests may be an operator's.
    local is_holder = witness.kind == 'own' or name == 'renew'
    local is_awaited = awaited_left() > 0 and (is_holder or name == 'ask') and redis.call('ZSCORE', AWAITED, id)
    if is_awaited and holders.find(id) then
      redis.call('ZREM', AWAITED, id)
      local held = holders.find(id)
      if is_holder then
        recovery.reclaimed(held)
      elseif held.limit == 1 then
        -- Issue a new token: the command has not started, and a later token may have been used meanwhile.
        holders.keep_token(math.max(holders.last_token + 1, now_us))
        held.token = holders.last_token
        holders.put(held)
      end
    end
  end

  -- Returns how long a refused operation is deferred by recovery, or 0 if recovery is not the cause.
  function recovery.delay(name, status)
    if not AWAITED then
      return 0
    end
    local is_refused = status == 'waiting' or status == 'busy'
    if name == 'ask' and is_refused and holders.fits(request.limit) then
      return server.grace_left()
    end
    local may_be_restored = name == 'renew' and status == 'gone' and not own_tombstone and not holders.find(id)
      and options.may_take_back(options.of(new_entry().tail).slot)
    local lacks_last_token = request.token and request.token < holders.last_token
    if may_be_restored and not lacks_last_token and holders.fits(request.limit) then
      return math.max(server.grace_left(), recovery.blocked_left())
    end
    return 0
  end

  -- Runs after every operation, and wraps its reply. `leased` is the client's entry, if it holds.
  function recovery.wrap(reply, put_off, leased)
    if not AWAITED then
      return reply
    end
    note_token_creation(reply[1] == 'waiting')
    local has_pins = pins.exist()
    if has_pins and holders.count == 0 and redis.call('ZCARD', QUEUE) == 0 then
      pins.delete_if_empty()
    end
    local left = awaited_left()
    local awaited = (reply[1] == 'waiting' or reply[1] == 'busy') and left or 0
    -- Report the server's mode in the first reply that a client may act on, so that it detects a cluster.
    local may_be_first = request.operation == 'ask' and reply[1] ~= 'waiting'
      or request.operation == 'renew' and not request.token
    -- With the nested reply first, Redis 6.2 sends all of it in one write. A second write fails if the client has left,
    -- and the server then discards the release that the client sent last.
    local own = leased and leased.text or ''
    return {
      reply, 'recovery', put_off, awaited, recovery.reclaim, has_pins and 1 or 0, own, table.concat(unwoken, ' '),
      may_be_first and server.mode() or '', server.recent_promotion(),
    }
  end
end

-- What a request does if a holder may be missing.
on_demand(recovery, function()
  local PROVEN = 1
  local UNPROVEN = 2

  -- Whether an exclusive grant came after the grant of `e`. A shared claim may have got its token while the last token
  -- was lost, so its start is compared too: a token is at least the time of its grant.
  local function is_overtaken(e)
    return e.token < holders.last_token and (e.limit == 1 or e.since * 1000 <= holders.last_token)
  end

  local function await(claim_id, ends)
    recovery.may_await = true
    redis.call('ZADD', AWAITED, int(math.max(ends, tonumber(redis.call('ZSCORE', AWAITED, claim_id) or 0))), claim_id)
    expire_with_last(AWAITED)
  end

  local function end_of_grace()
    return now + math.max(request.grace, WINDOW)
  end

  -- Lets holders be restored if their hash is lost, and blocks new grants for up to a grace.
  local function replace_lost_hash()
    if has_lost_hash() then
      holders.foreign = false
      await('hash', math.min(now + redis.call('PTTL', KEY), end_of_grace()))
    end
  end

  -- Whether the stored token proves that no grant followed `token`. An exclusive token from before this server became
  -- master proves nothing, as a later token may have been lost.
  function recovery.shows_no_grant_after(token, limit)
    if not AWAITED then
      return true
    end
    return tonumber(redis.call('GET', TOKEN) or '') == token and (limit ~= 1 or server.began() * 1000 <= token)
  end

  -- Logs that a holder has its lock again. In a grace, nobody else can have had it.
  function recovery.reclaimed(e)
    recovery.reclaim = server.grace_left() > 0 and PROVEN or UNPROVEN
    log.holder(e.id, e.text)
    if recovery.reclaim == UNPROVEN then
      return log.unproven(e)
    end
    log.event(now, 'restored', e, 'held_ms', 0)
  end

  -- Picks a holder to displace for a reclaimed permit, among holders that may have left before the data loss. Prefers a
  -- holder with a process, which can reclaim if it still runs.
  local function unconfirmed()
    local last_choice
    for at = 1, holders.count do
      local e = holders.nth(holders.BY_END, at)
      local confirmed_at = e and (e.process and e.ends - e.ttl or e.since)
      if e and (e.ends <= now or confirmed_at < server.began() or redis.call('ZSCORE', AWAITED, e.id)) then
        if e.process or e.ends <= now then
          return e
        end
        last_choice = last_choice or e
      end
    end
    return last_choice
  end

  -- Whether `other`, which conflicts with `e`, was granted earlier and so must have ended. On a server that kept its
  -- data, only a restored holder qualifies; otherwise the clock was set back.
  local function has_ended(other, e, may_be_behind)
    return other.since <= e.since and (may_be_behind or redis.call('ZSCORE', AWAITED, other.id))
  end

  local function make_room(e, is_own, may_be_behind)
    local rival = holders.find(options.slot_holder(options.of(e.tail).slot) or '')
    if rival and not has_ended(rival, e, may_be_behind) then
      return false
    elseif rival then
      holders.remove(rival)
      redis.call('ZREM', AWAITED, rival.id)
    end
    while holders.count > 0 and not holders.fits(e.limit) do
      local is_exclusive = e.limit == 1 or sole
      local other = is_exclusive and holders.nth(holders.BY_AGE, holders.count) or is_own and unconfirmed()
      if not other or is_exclusive and not has_ended(other, e, may_be_behind) then
        return false
      end
      holders.remove(other)
      if is_exclusive then
        redis.call('ZREM', AWAITED, other.id)
      else
        await(other.id, other.process and math.max(other.ends, now + other.ttl) or other.ends)
      end
    end
    return holders.fits(e.limit)
  end

  local function put_back(e)
    -- Remove the claim from the queue: the server may have rolled back to when it still waited.
    holders.unqueue(e.id)
    holders.keep_token(math.max(holders.last_token, e.token))
    holders.put(e)
    holders.revision = holders.revision + 1
  end

  function recovery.restore_pinned()
    for _, e in ipairs(pins.prune()) do
      -- Discard the eviction-proof copy of a claim that has ended: rlock 0.1 ends a claim without removing the copy.
      if is_overtaken(e) or has_tombstone(e.id) and not e.is_kept then
        pins.remove(e.id)
      else
        holders.foreign = false
        if holders.fits(e.limit) and not options.slot_holder(options.of(e.tail).slot) then
          put_back(e)
        end
      end
    end
  end

  local function was_cleared()
    local cleared = tonumber(redis.call('GET', CLEARED) or '')
    return cleared and witness.seen_at <= cleared and cleared <= now
  end

  -- Keeps clients from taking a shortened lease for a loss of data.
  function recovery.forget_seen()
    if CLEARED then
      redis.call('SET', CLEARED, int(now), 'PX', DAY)
    end
  end

  function recovery.restore_own(e)
    local held = holders.find(id)
    -- The server may have gone back to an earlier grant to this claim, with another slot.
    local is_held = held and (held.since >= e.since or options.of(held.tail).slot == options.of(e.tail).slot)
    -- Restore nothing if the lease is still stored, or has simply expired while this request was delayed.
    if e.ends <= now or is_held and held.ends >= e.ends then
      return
    elseif is_held and held.ends > now then
      held.ends = was_cleared() and held.ends or e.ends
      return holders.put(held)
    elseif is_overtaken(e) then
      return
    elseif held then
      holders.remove(held)
    end
    replace_lost_hash()
    if make_room(e, true, true) then
      put_back(e)
      redis.call('ZREM', AWAITED, id)
      recovery.reclaimed(e)
    end
  end

  -- Whether the server still has what the client saw of the holder `e`, or something newer.
  local function is_accounted_for(e)
    local held = holders.find(e.id)
    if held then
      -- A shorter lease is no sign of data loss if the clock was set back.
      return held.ends >= e.ends or now < witness.seen_at
    end
    local queued = waiter(e.id)
    return queued and queued.since >= e.since
  end

  -- Takes back a grant that was served to the client while `e` was missing. Returns false if another claim overtook
  -- `e`.
  local function withdraw_grant(e)
    -- Withdraw nothing if the claim has a tombstone, since this request was then delayed.
    local served = not released_until and holders.find(id)
    if served and served.limit == 1 and served.token == holders.last_token and is_overtaken(e) then
      holders.keep_token(e.token)
    elseif is_overtaken(e) then
      return false
    end
    if served then
      holders.remove(served)
      -- Keep the key reserved for the client too: if this request was delayed, it is already using the withdrawn grant.
      await(id, served.ends)
    end
    return true
  end

  -- The latest time that the clock is known to have shown. A lease that ended by then stays ended if it is set back.
  local function latest_time()
    local newest = holders.nth(holders.BY_AGE, holders.count)
    return math.max(now, newest and newest.since or 0)
  end

  -- Whether the holder `e` was released or force-released after the client saw it. Revoking a claim without a process
  -- releases it.
  local function is_released(e)
    return has_tombstone(e.id) or not e.process and redis.call('ZSCORE', GONE, 'c:' .. e.id) or was_cleared()
  end

  -- Restores a holder that the client saw, or waits for it to reclaim, if a data loss removed it. Returns true if so.
  local function restore_seen(e, has_forgotten)
    local is_running = e.ends > latest_time() and (has_forgotten or now - witness.seen_at < TOMBSTONE)
    if not (is_running or has_forgotten) or is_accounted_for(e) or is_released(e) then
      return false
    end
    -- The holder may have renewed just before the loss, so it is awaited for a ttl. Its entry is extended only once,
    -- or waiters could put a dead one back for ever.
    local ends = e.process and math.max(e.ends, now + e.ttl) or e.ends
    if witness.kind ~= 'recovering' then
      e.ends = ends
    end
    if ends <= now then
      return false
    elseif not withdraw_grant(e) then
      return true
    end
    -- A lease that may have run out is not put back: its holder may be paused, and must not resume beside a later one.
    local held = holders.find(e.id)
    local may_be_behind = has_forgotten or server.began() == 0 or server.began() > witness.seen_at
    if is_running then
      replace_lost_hash()
    end
    if is_running and held then
      held.ends = e.ends
      held.ttl = e.ttl
      held.process = e.process
      holders.put(held)
    elseif is_running and make_room(e, false, may_be_behind) then
      put_back(e)
      -- Wake the restored holder, whose own check would not notice the loss.
      wake(e.id, 'restored')
    elseif is_running and options.slot_holder(options.of(e.tail).slot) then
      -- Do not await a holder whose slot has gone to a later grant.
      return true
    end
    -- A restored claim without a process, as after `rlock acquire`, never reclaims. Wait for it only for a grace, in
    -- which others may displace it.
    if is_running and not e.process and holders.find(e.id) then
      ends = math.min(ends, end_of_grace())
    end
    await(e.id, ends)
    return true
  end

  function recovery.restore_from_waiter(seen)
    local oldest = seen[1]
    local has_gone_back = holders.last_token < oldest.token and holders.last_token > 0
    local has_forgotten = holders.last_token < oldest.token or not redis.call('GET', TOKEN)
      or now - witness.seen_at < TOMBSTONE and token_created_at() > witness.seen_at
    -- Restore the last token, or the oldest holder's expiry would later look like a data loss.
    if holders.last_token < oldest.token and holders.find(oldest.id) then
      holders.keep_token(oldest.token)
    end
    -- Ignore what the waiter saw if the eviction-proof copies of the claims are older and nothing was rolled back:
    -- those copies already restore evicted holders.
    if pins.date_from(witness.seen_at) and not has_gone_back and server.began() <= witness.seen_at then
      return
    end
    -- A waiter's missing queue place shows data loss only while a grant to it would still be stored. Later, it may just
    -- have missed its grant.
    local is_loss = now - witness.seen_at < math.min(ttl, WINDOW)
      and not (own_tombstone or holders.find(id) or redis.call('ZSCORE', QUEUE, id))
    local longest = 0
    for _, e in ipairs(seen) do
      is_loss = restore_seen(e, has_forgotten) or is_loss
      longest = math.max(longest, e.ttl)
    end
    if is_loss and witness.count > #seen and witness.kind ~= 'recovering' and not was_cleared() then
      -- Block the key for a whole grace, and also until as many claims as the waiter counted hold or have ended.
      -- Unrelated tombstones could satisfy that count alone too soon.
      await('hash', end_of_grace())
      await('count:' .. witness.count, now + longest)
    end
  end
end)
