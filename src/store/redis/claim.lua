
-- The rule of claim.rs, applied to the keys of one lock.

-- `count`: how many hold; all but a `sole` holder are in the side hash.
-- `foreign`: the key holds another program's value or an unreadable one, and is never modified.
local count, foreign, changed = 0, false, false
local number = stored_number()

-- The index lists the side hash in four orders, one after the other, so that no operation reads every holder. All
-- scores are 0, which sorts the members as text: one digit for the order, 16 for the value, then the claim.
local BY_END, BY_LIMIT, BY_AGE, BY_RENEWAL, ORDERS = 1, 2, 3, 4, 4

local function index_members(e)
  local all = { e.ends, e.limit == 0 and GREATEST or e.limit, e.since, e.process and math.max(e.ends - e.ttl, 0) or 0 }
  for order, value in ipairs(all) do
    all[order] = string.format('%d%016.0f%s', order, value, e.id)
  end
  return all
end

local function index(e)
  e.indexed = index_members(e)
  redis.call('ZADD', INDEX, 0, e.indexed[1], 0, e.indexed[2], 0, e.indexed[3], 0, e.indexed[4])
end

-- The hash is the truth: an index that was evicted, or disagrees with it, is rebuilt.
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
  if redis.call('ZCARD', INDEX) ~= ORDERS * count then
    redis.call('DEL', INDEX)
    count, foreign = 0, true
  end
end

local function find(who)
  if sole or count == 0 then
    return sole and sole.id == who and sole or nil
  end
  local e = parse(redis.call('HGET', HOLDERS, who) or '')
  if e and e.id == who then
    e.indexed = index_members(e)
    return e
  end
end

-- The holder at position `at` (1 to `count`) of `order`; nil if nobody holds, or the key turns out to be foreign.
local function nth(order, at)
  if sole or count == 0 then
    return sole
  end
  local rank = (order - 1) * count + at - 1
  local member = redis.call('ZRANGE', INDEX, rank, rank)[1] or ''
  local e = find(string.sub(member, -32))
  if e and e.indexed[order] == member then
    return e
  end
  reindex()
  return nth(order, at)
end

-- Stores a new or changed holder.
local function put(e)
  changed = true
  encode(e)
  if sole or (count == 0 and e.limit == 1) then
    sole, count = e, 1
    return
  elseif count == 0 then
    -- Side keys that outlived their marker are stale.
    redis.call('DEL', HOLDERS, INDEX)
  elseif e.indexed then
    redis.call('ZREM', INDEX, unpack(e.indexed))
  end
  index(e)
  count = count + redis.call('HSET', HOLDERS, e.id, e.text)
end

local function leave(e)
  if not sole then
    redis.call('ZREM', INDEX, unpack(e.indexed))
    redis.call('HDEL', HOLDERS, e.id)
  end
  sole, count, changed = nil, count - 1, true
end

local function load()
  count = sole and 1 or value == MARKER and redis.call('HLEN', HOLDERS) or 0
  -- A marker whose hash is lost is foreign too: it blocks the key until it expires.
  foreign = kind ~= 'none' and count == 0
  if value == MARKER and redis.call('ZCARD', INDEX) ~= ORDERS * count then
    reindex()
  end
end

local function save()
  local last = changed and nth(BY_END, count)
  if last then
    redis.call('SET', KEY, sole and sole.text or MARKER)
    for _, key in ipairs(sole and { KEY } or { KEY, HOLDERS, INDEX }) do
      redis.call('PEXPIREAT', key, int(last.ends))
    end
  elseif changed and not foreign then
    redis.call('DEL', KEY, HOLDERS, INDEX)
  end
end

-- The number outlives the lock by a week. `list` scans for this key, so it must exist while any claim does.
local function keep_number(given)
  if given or redis.call('PEXPIRE', TOKEN, WEEK) == 0 then
    number = given or number
    redis.call('SET', TOKEN, int(number), 'PX', WEEK)
  end
end

local function beat(e)
  e.ends = now + HEARTBEAT
  redis.call('HSET', WAITERS, e.id, encode(e))
  local ends = int(e.ends)
  redis.call('PEXPIREAT', WAITERS, ends)
  redis.call('PEXPIREAT', QUEUE, ends)
end

local function may_hold(limit)
  local strictest = nth(BY_LIMIT, 1)
  local in_force = strictest and strictest.limit or 0
  return not foreign and not sole and (limit == 0 or count < limit) and (in_force == 0 or count < in_force)
end

local function grant(e, lease)
  keep_number(e.limit == 1 and math.max(number + 1, now_us) or nil)
  e.token = number
  log.event(now, 'acquired', e, 'waited_ms', now - e.since)
  e.since, e.ends = now, now + lease
  put(e)
end

-- After the clock is set back, expiries lie further ahead than their owners expect.
local function shorten()
  local held = nth(BY_RENEWAL, count)
  while held and held.process and held.ends > now + held.ttl do
    held.ends = now + held.ttl
    put(held)
    held = nth(BY_RENEWAL, count)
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

local function serve()
  local held = nth(BY_END, 1)
  while held and held.ends <= now do
    leave(held)
    -- A finished claim was logged when it finished.
    if not redis.call('ZSCORE', GONE, held.id) then
      log.event(now, 'lost', held, 'held_ms', held.ends - held.since)
    end
    held = nth(BY_END, 1)
  end
  while has_queue do
    local who = redis.call('ZRANGE', QUEUE, '0', '0')[1]
    local head = who and waiter(who)
    if not who then
      has_queue = false
      redis.call('DEL', WAITERS)
    elseif not head or head.ends <= now then
      unqueue(who)
    elseif may_hold(head.limit) then
      unqueue(who)
      grant(head, math.min(head.ttl, WINDOW))
      wake(who, 'granted')
    else
      return
    end
  end
end

local function remove()
  local ends, reply = now + ttl, { 'unknown', now }
  local held = find(id)
  if held then
    leave(held)
    ends = math.max(ends, held.ends)
    log.event(now, 'released', held, 'held_ms', now - held.since)
    reply = { 'held', now, held.text }
  elseif redis.call('ZSCORE', QUEUE, id) then
    local waited = waiter(id)
    ends = math.max(ends, now + (waited and waited.ttl or 0))
    reply = waited and { 'waited', now, waited.text } or reply
    unqueue(id)
  end
  bury(now, ends)
  return reply
end

local function with_holders(reply)
  reply[#reply + 1] = count
  for at = 1, math.min(count, MOST_SHOWN) do
    local held = nth(BY_AGE, at)
    reply[#reply + 1] = held and held.text
  end
  return reply
end

local function lapse()
  local first = nth(BY_END, 1)
  return first and math.max(first.ends - now, 0) or math.max(redis.call('PTTL', KEY), -1)
end

local operations = {}

function operations.ask()
  if trace then
    return { 'gone', now }
  end
  local held = find(id)
  if held then
    held.ends, held.ttl = math.max(held.ends, now + ttl), math.max(held.ttl, ttl)
    put(held)
    keep_number()
    return { 'granted', now, int(held.token), held.ends - now }
  end
  local place, entry = has_queue and redis.call('ZRANK', QUEUE, id), new_entry()
  if not has_queue and may_hold(entry.limit) then
    grant(entry, ttl)
    return { 'granted', now, int(entry.token), ttl }
  end
  if ARGV[7] ~= '1' then
    if place then
      unqueue(id)
      serve()
    end
    return with_holders({ 'busy', now })
  end
  keep_number()
  if place then
    beat(waiter(id) or entry)
  else
    -- Discard any wake-up left from an earlier place in the queue.
    redis.call('DEL', WAKE)
    local last = redis.call('ZREVRANGE', QUEUE, '0', '0', 'WITHSCORES')[2]
    redis.call('ZADD', QUEUE, int(tonumber(last or 0) + 1), id)
    beat(entry)
    place = redis.call('ZRANK', QUEUE, id)
  end
  return with_holders({ 'waiting', now, place + 1, lapse() })
end

function operations.renew()
  if trace then
    return { trace == 'condemned' and 'condemned' or 'gone', now }
  end
  local held, given = find(id), tonumber(ARGV[7])
  if held and given and given < held.token then
    -- The lease lapsed, and a delayed ask got a new one.
    return { 'gone', now }
  elseif held then
    held.ends, held.ttl = math.max(held.ends, now + ttl), math.max(held.ttl, ttl)
    held.process = held.process or ARGV[5] == '1'
    held.token = math.max(held.token, given or 0)
    put(held)
    keep_number(held.token > number and held.token or nil)
    return { 'renewed', now, held.ends - now, 0 }
  end
  local entry = new_entry()
  if not given or given < number or has_queue or not may_hold(entry.limit) then
    return { 'gone', now }
  end
  keep_number(given)
  entry.token, entry.ends = given, now + ttl
  log.event(now, 'restored', entry, 'held_ms', 0)
  put(entry)
  return { 'renewed', now, ttl, 1 }
end

function operations.drop()
  -- Discard a grant's unread wake-up, but keep a condemnation's: the holder still needs it.
  if trace ~= 'condemned' then
    redis.call('DEL', WAKE)
  end
  local reply = remove()
  serve()
  return reply
end

function operations.finish()
  local held = find(id)
  if not held or trace == 'condemned' then
    remove()
    serve()
    return { trace == 'condemned' and 'condemned' or 'gone', now }
  end
  local ends = now + tonumber(ARGV[4])
  if trace then
    -- A repeated finish: the first reply was lost, or this request was delayed.
    ends = math.min(ends, held.ends)
  else
    log.event(now, 'released', held, 'held_ms', ends - held.since)
  end
  bury(ends, held.ends)
  held.ends, held.process = ends, false
  put(held)
  serve()
  return { 'renewed', now, ends - now, 0 }
end

function operations.condemn()
  local held, reply = find(id), nil
  if held and held.process then
    reply = { 'marked', now, held.ends - now }
    mark(held.ends + math.max(ttl - held.ttl, 0) + TOMBSTONE, true)
    log.event(now, 'condemned', held, 'held_ms', now - held.since)
    wake(id, 'condemned')
  elseif held or redis.call('ZSCORE', QUEUE, id) then
    remove()
    reply = { 'dropped', now }
  else
    mark(now + ttl + TOMBSTONE, true)
    reply = { 'unknown', now }
  end
  serve()
  return reply
end

local function apply(name, operation)
  load()
  if count == 0 then
    log.expired(now, parse)
  end
  shorten()
  serve()
  if name ~= 'ask' then
    log.note(now)
  end
  local reply = operation()
  save()
  local leased = (reply[1] == 'granted' or (reply[1] == 'renewed' and name == 'renew')) and find(id)
  if leased and leased.ttl > 0 then
    log.holder(id, leased.text)
  elseif reply[1] == 'busy' then
    log.note(now)
  end
  return reply
end

-- A quorum's request goes on to vote.lua.
if operations[ARGV[1]] then
  return apply(ARGV[1], operations[ARGV[1]])
end
