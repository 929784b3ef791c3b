-- Offers a record of --once, as once.rs describes it, and returns the record that is kept.
--
-- KEYS: the lock's key, by which a proxy routes the call, and the hash from IDs to records.
-- ARGV: the ID, the record, how many records are kept, how many more may pile up, and for how many milliseconds.

local RECORDS = KEYS[2]
local id = ARGV[1]
local offer = cjson.decode(ARGV[2])
local KEPT = tonumber(ARGV[3])
local SPARE = tonumber(ARGV[4])
local KEPT_FOR = ARGV[5]

-- Start with a write that needs no memory: Redis then runs the rest even when out of memory; a replica says READONLY.
redis.call('HDEL', RECORDS, '')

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

-- OnceRecord::replaces.
local function replaces(stored)
  if offer.round ~= stored.round then
    return offer.round > stored.round
  elseif offer.attempts ~= stored.attempts then
    return offer.attempts > stored.attempts
  elseif offer.done ~= stored.done then
    return offer.done
  end
  return offer.claim == stored.claim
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

-- A volatile-* policy evicts only keys that have a TTL.
local function may_be_evicted_for_ttl()
  local info = redis.pcall('INFO', 'memory')
  return type(info) == 'string' and string.find(info, '\nmaxmemory_policy:volatile', 1, true)
end

local text = redis.call('HGET', RECORDS, id)
local stored = text and parse(text)
if text and not (stored and replaces(stored)) then
  return text
end

local clock = redis.call('TIME')
local now = tonumber(clock[1]) * 1000 + math.floor(tonumber(clock[2]) / 1000)
if offer.at_ms == 0 then
  offer.at_ms = now
end
text = cjson.encode(offer)
if redis.call('HSET', RECORDS, id, text) == 1 and redis.call('HLEN', RECORDS) > KEPT + SPARE then
  trim(now)
end
if redis.call('PTTL', RECORDS) > 0 or not may_be_evicted_for_ttl() then
  redis.call('PEXPIRE', RECORDS, KEPT_FOR)
end
return text
