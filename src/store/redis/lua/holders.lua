
-- How the holders of one lock and its last token are stored.
--
-- The sorted set INDEX lists the holders in four orders, one after the other, so that no operation reads every holder.
-- All scores are 0, which sorts the members as text: one digit for the order, 16 for the value, then the claim.

local holders = {
  -- The orders of INDEX.
  BY_END = 1,
  BY_LIMIT = 2,
  BY_AGE = 3,
  BY_RENEWAL = 4,
  -- How many hold. All but a `sole` holder are in the side hash. Even `nth` can change it, so keep no copy.
  count = 0,
  -- Rises when a holder is removed or put back, but not with a grant.
  revision = 0,
  -- Whether the key holds another program's value or an unreadable one. Such a key is never modified.
  foreign = false,
  last_token = stored_token(),
}
do
  local ORDERS = 4
  local changed = false

  local function index_members(e)
    local renewed_at = e.process and math.max(e.ends - e.ttl, 0) or 0
    local all = { e.ends, e.limit == 0 and GREATEST or e.limit, e.since, renewed_at }
    for order, value in ipairs(all) do
      all[order] = string.format('%d%016.0f%s', order, value, e.id)
    end
    return all
  end

  local function index(e)
    e.indexed = index_members(e)
    redis.call('ZADD', INDEX, 0, e.indexed[1], 0, e.indexed[2], 0, e.indexed[3], 0, e.indexed[4])
  end

  -- Rebuilds the index from the hash of holders, after the index was evicted or found inconsistent.
  local function reindex()
    redis.call('DEL', INDEX)
    for _, one in ipairs(redis.call('HVALS', HOLDERS)) do
      local e = parse(one)
      if not e or redis.call('HGET', HOLDERS, e.id) ~= one then
        break
      end
      index(e)
    end
    changed = true
    if redis.call('ZCARD', INDEX) ~= ORDERS * holders.count then
      redis.call('DEL', INDEX)
      holders.count = 0
      holders.foreign = true
    end
  end

  function holders.find(claim_id)
    if sole or holders.count == 0 then
      return sole and sole.id == claim_id and sole or nil
    end
    local e = parse(redis.call('HGET', HOLDERS, claim_id) or '')
    if e and e.id == claim_id then
      e.indexed = index_members(e)
      return e
    end
  end

  -- The holder at position `at` (1 to `count`) of `order`; nil if nobody holds, or the key turns out to contain another
  -- program's value or an unreadable one.
  function holders.nth(order, at)
    if sole or holders.count == 0 then
      return sole
    end
    local rank = (order - 1) * holders.count + at - 1
    local member = redis.call('ZRANGE', INDEX, rank, rank)[1] or ''
    local e = holders.find(string.sub(member, -32))
    if e and e.indexed[order] == member then
      return e
    end
    reindex()
    return holders.nth(order, at)
  end

  -- Stores a new or changed holder.
  function holders.put(e)
    changed = true
    encode(e)
    pins.add(e.is_kept and pins.KEPT or pins.HOLDS, e)
    if sole or (holders.count == 0 and e.limit == 1) then
      sole = e
      holders.count = 1
      return
    elseif holders.count == 0 then
      -- Delete any stale hash of holders and its index, which may have outlived the lock's key.
      redis.call('DEL', HOLDERS, INDEX)
    elseif e.indexed then
      redis.call('ZREM', INDEX, unpack(e.indexed))
    end
    index(e)
    holders.count = holders.count + redis.call('HSET', HOLDERS, e.id, e.text)
  end

  function holders.remove(e)
    pins.remove(e.id)
    if not sole then
      redis.call('ZREM', INDEX, unpack(e.indexed))
      redis.call('HDEL', HOLDERS, e.id)
    end
    sole = nil
    holders.count = holders.count - 1
    holders.revision = holders.revision + 1
    changed = true
  end

  function holders.load()
    holders.count = sole and 1 or value == MARKER and redis.call('HLEN', HOLDERS) or 0
    -- A key without readable holders counts as another program's, and blocks until it expires. That includes rlock's
    -- own placeholder if the hash of holders is lost.
    holders.foreign = kind ~= 'none' and holders.count == 0
    if value == MARKER and redis.call('ZCARD', INDEX) ~= ORDERS * holders.count then
      reindex()
    end
  end

  function holders.save()
    local last = changed and holders.nth(holders.BY_END, holders.count)
    if last then
      local value = sole and sole.text or MARKER
      -- Set the value and a TTL together, so that the lock expires even if the script fails here.
      redis.call('SET', KEY, value, 'PX', int(math.max(last.ends - now, 1)))
      if redis.call('PEXPIREAT', KEY, int(last.ends)) == 0 then
        -- Set the key again: it expired at once, because the clock was set back just now. Before Redis 7.2, PX counts
        -- from the new time but is judged by the script's start.
        redis.call('SET', KEY, value)
        redis.call('PEXPIREAT', KEY, int(last.ends))
      end
      for _, key in ipairs(sole and {} or { HOLDERS, INDEX }) do
        redis.call('PEXPIREAT', key, int(last.ends))
      end
    elseif changed and not holders.foreign then
      redis.call('DEL', KEY, HOLDERS, INDEX)
    end
  end

  -- Stores or refreshes the last token. The last token outlives the lock by a week. `list` scans for this key, so it
  -- must exist while any claim does.
  function holders.keep_token(given)
    if given or redis.call('PEXPIRE', TOKEN, WEEK) == 0 then
      holders.last_token = given or holders.last_token
      redis.call('SET', TOKEN, int(holders.last_token), 'PX', WEEK)
    end
  end

  -- Extends the token's TTL to a week after the last lease, since a claim of `acquire` may hold for very long.
  function holders.keep_token_beyond_lease()
    local last = holders.nth(holders.BY_END, holders.count)
    if last and last.ends > now + DAY then
      redis.call('PEXPIREAT', TOKEN, int(math.min(last.ends + WEEK, GREATEST)))
    end
  end

  -- Removes a waiter.
  function holders.unqueue(claim_id)
    redis.call('ZREM', QUEUE, claim_id)
    redis.call('HDEL', WAITERS, claim_id)
    pins.remove(claim_id)
  end

  -- Whether one more holder stays within `limit` and within every holder's limit.
  function holders.fits(limit)
    local strictest = holders.nth(holders.BY_LIMIT, 1)
    local in_force = strictest and strictest.limit or 0
    return not holders.foreign and not sole and (limit == 0 or holders.count < limit)
      and (in_force == 0 or holders.count < in_force)
  end
end
