-- Goes before the script on a cluster node that is importing the lock's slot. Such a node rejects any command with
-- several keys if one is missing, so only the first key is declared, and keys are deleted one by one.
--
-- ARGV: the number of the script's KEYS, those KEYS, then its ARGV.

local KEYS = { unpack(ARGV, 2, ARGV[1] + 1) }
local ARGV = { unpack(ARGV, ARGV[1] + 2) }
local redis = {
  pcall = redis.pcall,
  call = function(name, ...)
    if name ~= 'DEL' then
      return redis.call(name, ...)
    end
    for _, key in ipairs({ ... }) do
      redis.call('DEL', key)
    end
  end,
}

