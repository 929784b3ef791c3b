-- Writes what an import has merged, unless a run has changed it since it was read. Returns whether it has written.
--
-- KEYS: the lock's key, by which a proxy routes the call, and then its side keys.
-- ARGV: JSON with the `reads` and their former replies, the `writes`, and perhaps an `expiry`. A command has the number
-- of a key in place of its name.

local change = cjson.decode(ARGV[1])

local function call(command)
  return redis.call(command[1], KEYS[command[2]], unpack(command, 3))
end

for _, read in ipairs(change.reads) do
  if (call(read.command) or cjson.null) ~= read.reply then
    return 0
  end
end
for _, command in ipairs(change.writes) do
  call(command)
end
if change.expiry then
  -- A volatile-* policy evicts only keys that have a TTL.
  local info = redis.pcall('INFO', 'memory')
  if type(info) ~= 'string' or not string.find(info, '\nmaxmemory_policy:volatile', 1, true) then
    call(change.expiry)
  end
end
return 1
