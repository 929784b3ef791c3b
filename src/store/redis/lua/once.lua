-- Offers a record of --once, as once.rs describes it, and returns the server's time and the record that is kept.
--
-- KEYS: the lock's key, by which a proxy routes the call, and the hash from IDs to records.
-- ARGV: the ID (empty to list all), the record (empty to read), how many records are kept, how many more may pile up,
-- and for how many milliseconds.

local RECORDS = KEYS[2]
local id = ARGV[1]
local offer = ARGV[2] ~= '' and cjson.decode(ARGV[2])
local KEPT = tonumber(ARGV[3])
local SPARE = tonumber(ARGV[4])
local KEPT_FOR = ARGV[5]

-- Start with a write that needs no memory: Redis then runs the rest even when out of memory; a replica says READONLY.
redis.call('HDEL', RECORDS, '')

local clock = redis.call('TIME')
local now = tonumber(clock[1]) * 1000 + math.floor(tonumber(clock[2]) / 1000)

if id == '' then
  return { now, redis.call('HVALS', RECORDS) }
end

local function parse(text)
  local is_json, record = pcall(cjson.decode, text)
  if not is_json or type(record) ~= 'table' or record.rlock ~= 1 or type(record.id) ~= 'string' then
    return nil
  end
  for _, name in ipairs({ 'round', 'attempts', 'at_ms', 'keep_ms' }) do
    if type(record[name]) ~= 'number' then
      return nil
    end
  end
  return record
end

local function outranks(record, round, attempts, done)
  if record.round ~= round then
    return record.round > round
  elseif record.attempts ~= attempts then
    return record.attempts > attempts
  end
  return record.done and not done
end

-- Whether the offered record replaces the `stored` record. Mirrors OnceRecord::replaces.
local function replaces(stored)
  if not outranks(offer, stored.round, stored.attempts, stored.done) then
    return offer.claim == stored.claim and not outranks(stored, offer.round, offer.attempts, offer.done)
  end
  local has_missed = offer.job and not offer.done and outranks(stored, unpack(offer.job.after))
  return not (has_missed and (stored.done or offer.at_ms == 0))
end

local function trim(now)
  local others = {}
  for _, text in ipairs(redis.call('HVALS', RECORDS)) do
    local record = parse(text)
    if record and record.id ~= id then
      others[#others + 1] = record
    end
  end
  table.sort(others, function(a, b)
    return a.at_ms > b.at_ms
  end)
  for at = KEPT, #others do
    if others[at].at_ms + others[at].keep_ms <= now then
      redis.call('HDEL', RECORDS, others[at].id)
    end
  end
end

-- Whether the server has a volatile-* policy, which evicts only keys that have a TTL.
local function may_be_evicted_for_ttl()
  local info = redis.pcall('INFO', 'memory')
  return type(info) == 'string' and string.find(info, '\nmaxmemory_policy:volatile', 1, true)
end

-- Removes the TTL by rewriting the hash, since the suggested ACL lacks PERSIST. Tries PERSIST if a record is damaged,
-- because its field name is then unknown.
local function remove_ttl()
  local texts = {}
  for _, text in ipairs(redis.call('HVALS', RECORDS)) do
    local record = parse(text)
    if not record then
      return redis.pcall('PERSIST', RECORDS)
    end
    texts[record.id] = text
  end
  -- Try HSET before DEL: a script that fails for a missing permission is not rolled back.
  redis.call('HSET', RECORDS, next(texts))
  redis.call('DEL', RECORDS)
  for field, text in pairs(texts) do
    redis.call('HSET', RECORDS, field, text)
  end
end

local may_have_ttl = not may_be_evicted_for_ttl()
if not may_have_ttl and redis.call('PTTL', RECORDS) > 0 then
  remove_ttl()
end

local text = redis.call('HGET', RECORDS, id)
local stored = text and parse(text)
if not offer or text and not (stored and replaces(stored)) then
  if text then
    -- Make a dummy write: since Redis 7.2, WAIT confirms only a call that has written something.
    redis.pcall('HSET', RECORDS, id, text)
  end
  return { now, text }
end

if offer.at_ms == 0 then
  offer.at_ms = now
end
text = cjson.encode(offer)
if redis.call('HSET', RECORDS, id, text) == 1 and redis.call('HLEN', RECORDS) > KEPT + SPARE then
  trim(now)
end
if may_have_ttl then
  redis.call('PEXPIRE', RECORDS, KEPT_FOR)
end
return { now, text }
