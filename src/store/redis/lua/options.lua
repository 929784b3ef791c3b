
-- The options at the start of a claim's metadata, and what claim/slots.rs, claim/queue.rs and claim/memory.rs do with
-- them.
--
-- SLOTS is a hash from each slot to the last claim that had it. BUILD has the metadata of the highest build that has
-- held. DISPLACED is a sorted set, scored by expiry, of a superseded waiter's id followed by the metadata of the claim
-- that superseded it. A claim with `--supersede` but no build is listed by id alone until a later arrival supersedes
-- it. Metadata keeps its leading comma.

local options = {}
local OPTION_NAMES = { slot = true, supersede = true, build = true, again = true, next = true }

-- Parses the options at the start of a claim's metadata. `slot` is nil until it is assigned.
function options.of(tail)
  -- Fast path: most claims have no options.
  if not OPTION_NAMES[string.match(tail, '^,"(%l+)":')] then
    return {}
  end
  local function take(name, pattern)
    local value, after = string.match(tail, '^,"' .. name .. '":(' .. pattern .. ')()')
    tail = value and string.sub(tail, after) or tail
    return value
  end
  local all = {}
  local slot = tonumber(take('slot', '%d+') or '')
  all.wants_slot = slot ~= nil
  all.slot = slot ~= 0 and slot or nil
  all.supersede = take('supersede', 'true')
  all.build = tonumber(take('build', '%d+') or '')
  all.again = take('again', 'true')
  all.next = take('next', 'true')
  all.by_arrival = all.supersede and not all.build
  return all
end

on_demand(options, function()
  local BUILD_AGE = 34560000000
  -- The entry that has each slot. Grants keep it current, since one operation may serve many waiters.
  local taken = nil
  local taken_at = nil

  local function holder_texts()
    return sole and { sole.text } or holders.count > 0 and redis.call('HVALS', HOLDERS) or {}
  end

  local function taken_slots()
    if taken_at ~= holders.revision then
      taken = {}
      taken_at = holders.revision
      for _, text in ipairs(holder_texts()) do
        -- A plain search is faster than a pattern for the whole entry.
        local at = string.find(text, 'ttl_ms":', 1, true)
        taken[tonumber(string.match(text, '^ttl_ms":%d+,"slot":(%d+)', at) or 0)] = text
      end
    end
    return taken
  end

  -- The id of the holder that has `slot`, if any.
  function options.slot_holder(slot)
    return slot and taken_slots()[slot] and string.match(taken[slot], '"id":"(%x+)"')
  end

  -- Gives `e` the lowest free slot. The caller stores it as a holder.
  function options.assign_slot(e)
    local lowest = 1
    while taken_slots()[lowest] do
      lowest = lowest + 1
    end
    taken[lowest] = encode(e)
    e.tail = string.gsub(e.tail, '^,"slot":%d+', ',"slot":' .. lowest)
  end

  -- Whether the expired claim may have `slot` again, if it had one: no other has had it since.
  function options.may_take_back(slot)
    return not slot or (redis.call('HGET', SLOTS, slot) or id) == id and not options.slot_holder(slot)
  end

  -- The metadata of the highest build, if that is above `build`.
  local function remembered_above(build)
    local tail = redis.call('GET', BUILD)
    return tail and (options.of(tail).build or 0) > build and tail
  end

  local function remember_build(tail)
    -- Omit the TTL under a volatile-* policy, where it would let the server evict the build number.
    redis.call('SET', BUILD, tail, unpack(pins.exist() and {} or { 'PX', int(BUILD_AGE) }))
  end

  -- Notes the slot and the build number of a holder that gets a lease, and has the options `own`.
  function options.remember(held, own, is_grant)
    if own.slot then
      redis.call('HSET', SLOTS, own.slot, held.id)
      redis.call('PEXPIRE', SLOTS, WEEK)
    end
    local counts_at_grant = own.build and (own.again or not string.find(held.tail, ',"once":', 1, true))
    if counts_at_grant and (is_grant and own.again or not remembered_above(own.build)) then
      remember_build(held.tail)
    end
  end

  local function superseding(texts)
    local all = {}
    for _, text in ipairs(texts) do
      local e = string.find(text, ',"supersede":', 1, true) and parse(text)
      all[#all + 1] = e and options.of(e.tail).supersede and e or nil
    end
    return all
  end

  local function superseding_waiters()
    return superseding(has_queue and redis.call('HVALS', WAITERS) or {})
  end

  -- Returns the metadata of a newer claim that supersedes a new claim, whose options `own` include `supersede`.
  function options.newer_than(own)
    if own.again then
      return nil
    elseif own.by_arrival then
      return options.successor()
    end
    local highest = nil
    local highest_build = own.build
    for _, rivals in ipairs({ superseding_waiters(), superseding(holder_texts()) }) do
      for _, e in ipairs(rivals) do
        local build = e.ends > now and options.of(e.tail).build or 0
        if build > highest_build or highest and build == highest_build and e.id > highest.id then
          highest = e
          highest_build = build
        end
      end
    end
    return highest and highest.tail or remembered_above(own.build)
  end

  local function set_successor(claim_id, tail, ends)
    redis.call('ZREMRANGEBYSCORE', DISPLACED, '-inf', int(now))
    redis.call('ZADD', DISPLACED, int(ends), claim_id .. tail)
    expire_with_last(DISPLACED)
  end

  function options.note_arrival()
    set_successor(id, options.successor() or '', now + HEARTBEAT + TOMBSTONE)
  end

  -- Whether a claim with the options `own` supersedes a waiter with `other`. Mirrors ClaimOptions::displaces.
  local function displaces(own, other)
    return not other.again and (other.by_arrival and own.by_arrival or other.build and other.build < (own.build or 0))
  end

  -- Removes the waiters superseded by the client's claim, whose metadata is `tail`. Returns whether there were any.
  function options.displace(tail)
    local own = options.of(tail)
    local arrivals = own.by_arrival and redis.call('ZRANGE', DISPLACED, '0', '-1', 'WITHSCORES') or {}
    for at = 1, #arrivals, 2 do
      local ends = tonumber(arrivals[at + 1])
      if #arrivals[at] == #id and arrivals[at] ~= id and ends > now then
        set_successor(arrivals[at], tail, ends)
        redis.call('ZREM', DISPLACED, arrivals[at])
      end
    end
    local has_displaced = false
    for _, e in ipairs(superseding_waiters()) do
      if displaces(own, options.of(e.tail)) then
        local ends = now + e.ttl + TOMBSTONE
        holders.unqueue(e.id)
        redis.call('ZADD', GONE, int(ends), e.id)
        expire_with_last(GONE)
        set_successor(e.id, tail, ends)
        wake(e.id, 'superseded')
        has_displaced = true
      end
    end
    return has_displaced
  end

  -- Stores the claim's build number as the highest, or returns the metadata of a higher build.
  function options.announce(tail)
    local own = options.of(tail)
    local higher = not own.again and remembered_above(own.build)
    if higher then
      return string.sub(higher, 2)
    end
    remember_build(tail)
    options.displace(tail)
  end

  -- Returns the metadata of the claim that has superseded the client's claim, if any.
  function options.successor()
    local all = redis.call('ZREVRANGE', DISPLACED, '0', '-1', 'WITHSCORES')
    for at = 1, #all, 2 do
      if string.sub(all[at], 1, #id) == id and all[at] ~= id and tonumber(all[at + 1]) > now then
        return string.sub(all[at], #id + 1)
      end
    end
  end

  -- The ids of the waiters with the option `next`, who stand at the head of the queue.
  function options.next_waiters()
    local all = {}
    while has_queue do
      local e = waiter(redis.call('ZRANGE', QUEUE, #all, #all)[1] or '')
      if not (e and options.of(e.tail).next) then
        break
      end
      all[#all + 1] = e.id
    end
    return all
  end
end)
