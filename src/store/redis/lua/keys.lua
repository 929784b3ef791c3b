
-- What every operation reads first, and access to the keys of one lock.
--
-- Decisions use the times stored in the entries. Key expiries are set to match: other programs see those, and they
-- clean up after an abandoned lock.

local HEARTBEAT = 10000
local WINDOW = 3000
local LONG_WAIT = 30000
local TOMBSTONE = 60000
local DAY = 86400000
local WEEK = 604800000
local SECOND = 1000
local MANY_TOMBSTONES = 64
local MARKER = '{"rlock":1,"holders":"aside"}'
local LONGEST_VALUE = 4096
local MOST_SHOWN = 8
local MOST_WITNESSED = 100
local GREATEST = 9007199254740991
local ENTRY = '^{"rlock":1,"id":"(%x+)","limit":(%d+),"process":([01]),"token":(%d+),'
  .. '"since_ms":(%d+),"until_ms":(%d+),"ttl_ms":(%d+)()'

-- Start with a write that needs no memory: Redis then runs the rest even when out of memory; a replica says READONLY.
local has_queue = redis.call('PEXPIRE', QUEUE, HEARTBEAT) == 1
local clock = redis.call('TIME')
local now_us = tonumber(clock[1]) * 1000000 + tonumber(clock[2])
local now = math.floor(now_us / 1000)
log.set_clock(now_us)

local id = request.id
local ttl = request.ttl

local function int(n)
  return string.format('%.0f', n)
end

-- Parses an entry. `tail` is the claim's metadata with its leading comma, or empty. Only options.lua reads it. `text`
-- is the entry as it is stored; whatever stores a changed entry encodes it anew.
local function parse(text)
  local claim_id, limit, process, token, since, ends, lease, tail_at = string.match(text, ENTRY)
  local is_id = claim_id and #claim_id == 32 and claim_id == string.lower(claim_id)
  local tail = is_id and string.sub(text, -1) == '}' and string.sub(text, tail_at, -2)
  if not tail or (tail ~= '' and string.sub(tail, 1, 1) ~= ',') then
    return nil
  end
  -- Adding 0 converts digits in half the time of `tonumber`.
  local e = {
    id = claim_id, limit = limit + 0, process = process == '1', token = token + 0,
    since = since + 0, ends = ends + 0, ttl = lease + 0, tail = tail, text = text,
  }
  local greatest = math.max(e.token, e.since, e.ends, e.ttl)
  return e.limit < 4294967296 and greatest <= GREATEST and e or nil
end

local function encode(e)
  e.text = string.format(
    '{"rlock":1,"id":"%s","limit":%.0f,"process":%d,"token":%.0f,"since_ms":%.0f,"until_ms":%.0f,"ttl_ms":%.0f',
    e.id, e.limit, e.process and 1 or 0, e.token, e.since, e.ends, e.ttl
  ) .. e.tail .. '}'
  return e.text
end

local function new_entry()
  return {
    id = id, limit = request.limit, process = request.has_process, token = 0,
    since = now, ends = now, ttl = ttl, tail = request.metadata == '' and '' or ',' .. request.metadata,
  }
end

local kind = redis.call('TYPE', KEY).ok
local value = kind == 'string' and redis.call('STRLEN', KEY) <= LONGEST_VALUE and redis.call('GET', KEY)
-- An exclusive holder is stored in the key itself.
local sole = value and parse(value) or nil

local function stored_token()
  local last_token = tonumber(redis.call('GET', TOKEN) or 0) or 0
  -- Treat a token that rlock cannot have written as 0. The next grant then takes its token from the clock.
  return last_token >= 0 and last_token < GREATEST and last_token or 0
end

-- Delete the waiters' entries if they have outlived the queue that orders them.
if not has_queue then
  redis.call('DEL', WAITERS)
end

-- The claims that could not be woken. Another claim's list is not among KEYS, which some servers forbid.
local unwoken = {}

-- Pushes a wake-up to a claim's list. Wake-ups are best effort: a failure neither undoes nor blocks the operation.
-- Builds the same name as wake_key in layout.rs. A valid key with a brace has a hash tag already.
local function wake(claim_id, why)
  local tag = string.find(KEY, '{', 1, true) and '' or ':{' .. KEY .. '}'
  local list = KEY .. ':rlock1:wake:' .. claim_id .. tag
  -- Use Lua's pcall: on Kvrocks, even redis.pcall raises an error for an undeclared key.
  if pcall(function() redis.call('RPUSH', list, why) end) then
    redis.pcall('PEXPIRE', list, WINDOW)
  else
    unwoken[#unwoken + 1] = claim_id
  end
end

-- Fails before a new claim is stored if a command that it needs is missing or denied, since a failed script is not
-- rolled back. Without redis.acl_check_cmd, tries each command on the unused wake list.
local function check_commands()
  -- Skip the check if the claim has a pending wake-up, and so was stored before.
  if redis.call('PTTL', WAKE) ~= -2 then
    return
  end
  local function each_command(check)
    check('DEL', WAKE)
    check('HDEL', WAKE, id)
    check('HGET', WAKE, id)
    check('HLEN', WAKE)
    check('PEXPIREAT', WAKE, '1')
    check('SET', WAKE, id, 'XX')
    check('STRLEN', WAKE)
    check('ZADD', WAKE, 'XX', '0', id)
    check('ZCARD', WAKE)
    check('ZRANGE', WAKE, '0', '0')
    check('ZRANK', WAKE, id)
    check('ZREM', WAKE, id)
    check('ZREVRANGE', WAKE, '0', '0')
    check('HSET', WAKE, id, id)
    check('DEL', WAKE)
  end
  if not pcall(each_command, function(...) assert(redis.acl_check_cmd(...)) end) then
    each_command(redis.call)
  end
end

local function waiter(claim_id)
  local e = parse(redis.call('HGET', WAITERS, claim_id) or '')
  return e and e.id == claim_id and e or nil
end

-- Whether a waiter expires too far ahead because the clock was set back. The hash expires with its last waiter.
local function waiters_outlast_heartbeat()
  return has_queue and redis.call('PTTL', WAITERS) > HEARTBEAT + SECOND
end

redis.call('ZREMRANGEBYSCORE', GONE, '-inf', int(now))
-- When the claim's tombstone and its revocation expire, as they were before this operation.
local released_until = redis.call('ZSCORE', GONE, id)
local revoked_until = redis.call('ZSCORE', GONE, 'c:' .. id)
local own_tombstone = released_until and 'dropped' or revoked_until and 'condemned'

-- Makes a sorted set that is scored by expiry last as long as its last member.
local function expire_with_last(key)
  local last = redis.call('ZREVRANGE', key, '0', '0', 'WITHSCORES')[2]
  redis.call('PEXPIREAT', key, int(math.min(tonumber(last), GREATEST)))
end

-- Stores the claim's tombstone or revocation. A tombstone replaces a revocation, never the reverse; neither is ever
-- shortened.
local function put_tombstone(ends, is_revoked)
  ends = math.max(ends, tonumber(released_until or 0), tonumber(revoked_until or 0))
  if revoked_until then
    redis.call('ZREM', GONE, 'c:' .. id)
  end
  redis.call('ZADD', GONE, int(ends), is_revoked and not released_until and 'c:' .. id or id)
  expire_with_last(GONE)
end

-- Stores the tombstone that keeps late requests from reviving a claim that `ends`, and could have held until `reach`.
-- Mirrors Transaction::add_tombstone.
local function add_tombstone(ends, reach)
  local is_brief = ttl == 0 and redis.call('ZCARD', GONE) >= MANY_TOMBSTONES
  put_tombstone((is_brief and ends or math.max(ends, reach)) + TOMBSTONE, false)
end
