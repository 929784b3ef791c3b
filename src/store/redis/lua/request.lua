-- The start of the lock script. It names the keys and arguments that `Call` sends, and no other part reads them by
-- number. The script replies with a status word, the server's time in milliseconds, and that status's fields.

-- The lock's key and its side keys, which layout.rs describes. WAKE is the wake list of the request's claim.
local KEY, QUEUE, WAITERS, HOLDERS, TOKEN, GONE, LOG, INDEX, WAKE,
  OPEN, TOTALS, MINOR, COPIES, SLOTS, BUILD, DISPLACED = unpack(KEYS)
-- The further keys of a request that takes part in recovery.
local AWAITED, PINS, PROMOTED, CREATED, CLEARED
-- The further keys of a request to one server of a quorum.
local AGE, STEP
-- pins.lua fills this in. totals.lua comes before it, and needs it too.
local pins

local ON_DEMAND = {
  __index = function(part, name)
    setmetatable(part, nil).define()
    return part[name]
  end,
}

-- Has `define` add the remaining members of `part` when a missing one is first read. The server runs the whole script
-- for each request, and pays for every function that it defines, even if nothing calls it.
local function on_demand(part, define)
  part.define = define
  setmetatable(part, ON_DEMAND)
end

-- All times are in milliseconds.
local request
do
  local COMMON_KEYS = 16
  local RECOVERY_KEYS = 5
  -- Where each group of arguments begins, after those that every request has.
  local OPERATION_ARGS = 8
  local RECOVERY_ARGS = 12
  local WITNESSED_ENTRIES = 19

  local most_entries, entry_age, totals_age, logged, operation, id, ttl = unpack(ARGV)
  -- A plain search is faster than a pattern.
  local first_end = string.find(logged, '\n', 1, true) or 0
  local second_end = string.find(logged, '\n', first_end + 1, true) or 0
  request = {
    -- The limits of the log, as text.
    retention = { entries = most_entries, age = entry_age, totals_age = totals_age },
    -- An entry for the log, as JSON that starts with its result, or else empty.
    note = string.sub(logged, second_end + 1),
    -- How to file that entry, and how to file losses, as JSON. Both are empty if the client does not fold.
    note_filing = string.sub(logged, first_end + 1, second_end),
    loss_filings = string.sub(logged, 1, first_end),
    -- ask (acquire), renew, amend, finish, drop (release), condemn (revoke), append or fold.
    operation = operation,
    id = id,
    ttl = tonumber(ttl),
    -- The length of the recovery grace, its length on a server with a past, and the least of it that is left.
    grace = 0,
    grace_with_past = 0,
    least_grace_left = 0,
    -- Whether the client is connected by neither loopback nor a unix socket.
    is_remote = false,
  }

  -- A quorum appends its ballot to the operation. A `try` of 0 means that the claim does not try for a majority.
  local name, try, sit_out, waited = string.match(operation, '^(%a+) (%d+) (%d+) (%d+)$')
  if name then
    AGE, STEP = unpack(KEYS, COMMON_KEYS + 1)
    request.operation = name
    request.ballot = { try = tonumber(try), sit_out = tonumber(sit_out), waited = tonumber(waited) }
  end

  if request.operation == 'ask' or request.operation == 'renew' then
    local limit, process, metadata, wait_or_token = unpack(ARGV, OPERATION_ARGS)
    request.limit = tonumber(limit)
    request.has_process = process == '1'
    request.metadata = metadata
    if request.operation == 'ask' then
      request.waits = wait_or_token == '1'
    else
      -- A renewal without a token sends an empty argument, which becomes nil.
      request.token = tonumber(wait_or_token)
    end
  elseif request.operation == 'amend' then
    local ttl_with_process, expected, metadata = unpack(ARGV, OPERATION_ARGS)
    request.ttl_with_process = tonumber(ttl_with_process)
    request.expected = expected
    request.metadata = metadata
  elseif request.operation == 'finish' then
    request.lease_left = tonumber(ARGV[OPERATION_ARGS])
  elseif request.operation == 'fold' then
    request.fold = ARGV[OPERATION_ARGS]
  end

  if #KEYS == COMMON_KEYS + RECOVERY_KEYS then
    AWAITED, PINS, PROMOTED, CREATED, CLEARED = unpack(KEYS, COMMON_KEYS + 1)
    local grace, grace_with_past, least_grace_left, kind, seen_at, count, shown = unpack(ARGV, RECOVERY_ARGS)
    request.grace = tonumber(grace)
    request.grace_with_past = tonumber(grace_with_past)
    request.least_grace_left = tonumber(least_grace_left)
    request.is_remote = ARGV[WITNESSED_ENTRIES + tonumber(shown)] == 'remote'
    -- The holders that the client last saw: when, how many, and the entries of the first few.
    request.witness = {
      kind = kind,
      seen_at = tonumber(seen_at),
      count = tonumber(count),
      entries = { unpack(ARGV, WITNESSED_ENTRIES, WITNESSED_ENTRIES + tonumber(shown) - 1) },
    }
  end
end
