
-- TOTALS, which is JSON. The script keeps its counters. All other members are the client's: the script only puts entries
-- into the member `queue`, and a client folds them in. queue.rs describes that member, and the filing of an entry.

local totals = {}
do
  local COUNTERS = {
    'runs', 'held', 'waited', 'already_done', 'timeouts', 'unproven_reclaims', 'last_run_ms', 'blocked_ms', 'recent',
    'finished', 'lost', 'kept_ms',
  }
  local LONG_AGE = 34560000000
  local FOLD_EVERY = 16
  local MOST_QUEUED = 256
  -- The priorities of an entry, above 0.
  local IF_WATCHED, AT_ONCE, NEVER_DROPPED = 1, 2, 3
  -- Ends the text. Any other writer drops it, and so shows that it has overtaken the queue.
  local SIGNATURE = '\n'
  -- The text that this request has stored, and what the client should do with it.
  local stored, demand

  totals.LONGEST_AGE = math.max(tonumber(request.retention.totals_age), LONG_AGE)

  -- Whether a TTL would let the server evict a key. What raises an alarm then has none, and sweep.rs removes it.
  function totals.is_ttl_unsafe()
    return PINS and pins.are_needed()
  end

  function totals.read(now)
    local text = redis.call('GET', TOTALS)
    local is_json, all = pcall(cjson.decode, text or '{}')
    if not (is_json and type(all) == 'table' and all.runs) then
      return { runs = {}, finished = '', lost = '', queue = { version = now, count = 0 } }
    end

    all.queue = type(all.queue) == 'table' and all.queue or { version = now, count = 0 }
    if string.sub(text, -1) ~= SIGNATURE then
      for _, item in ipairs(all.queue.items or {}) do
        item.is_late = true
      end
      all.queue.hidden = nil
      all.queue.is_overtaken = true
      all.queue.version = all.queue.version + 1
    end
    return all
  end

  local function is_urgent(queue)
    for _, item in ipairs(queue.items or {}) do
      if item.priority >= AT_ONCE then
        return true
      end
    end
    return queue.is_overtaken
  end

  function totals.write(all, now)
    local queue, items = all.queue, all.queue.items or {}
    local is_due = is_urgent(queue)
    -- Until an urgent entry is folded, nobody knows whether it needs the long life.
    local extra_ms = queue.extra_ms or is_due and 0
    local age = extra_ms and totals.LONGEST_AGE + extra_ms or tonumber(request.retention.totals_age)
    all.expires_ms = extra_ms and totals.is_ttl_unsafe() and now + age or nil
    local text = cjson.encode(all) .. SIGNATURE
    redis.call('SET', TOTALS, text, unpack(all.expires_ms and {} or { 'PX', string.format('%.0f', age) }))

    stored = text
    if is_due or #items >= FOLD_EVERY then
      demand = 'fold'
    elseif queue.is_watched and items[1] and items[#items].priority == IF_WATCHED then
      demand = 'look'
    end
  end

  -- Sets the members that the previews of the last item name, and keeps their values for the fold. A preview may not
  -- cover that of an item with a higher priority.
  local function show_last(all, items)
    local item = items[#items]
    for at = 1, #items - 1 do
      if items[at].priority == NEVER_DROPPED and item.priority < NEVER_DROPPED then
        return
      end
    end
    for _, preview in ipairs(item.previews or {}) do
      local name = preview.member
      if not (preview.unless and all[preview.unless]) then
        local values = { entry = item.entry, time = item.at_ms, span = { item.from_ms, item.at_ms }, yes = true }
        all.queue.hidden = all.queue.hidden or {}
        all.queue.hidden[name] = all.queue.hidden[name] or { value = all[name] }
        all[name] = values[preview.value]
      end
    end
  end

  -- Drops the oldest item with the lowest priority.
  local function make_room(items)
    local least = 1
    for at, item in ipairs(items) do
      least = item.priority < items[least].priority and at or least
    end
    if items[least].priority < NEVER_DROPPED then
      table.remove(items, least)
    end
  end

  local function push(all, item)
    all.queue.items = all.queue.items or {}
    table.insert(all.queue.items, item)
    show_last(all, all.queue.items)
  end

  function totals.enqueue(all, item)
    all.queue.count = all.queue.count + 1
    item.number = all.queue.count
    -- Only the fold can tell what such a run's own report is worth.
    if item.was_lost and item.priority < NEVER_DROPPED then
      item.priority = AT_ONCE
      item.previews = nil
    end
    if #(all.queue.items or {}) >= MOST_QUEUED then
      make_room(all.queue.items)
    end
    push(all, item)
  end

  -- Stores what a client has folded, with the counters and the items that have come since. If another fold or writer
  -- was quicker, the client gets the new text, unless its items are gone.
  function totals.store_fold(fold, now)
    local old = totals.read(now)
    local items = old.queue.items or {}
    if old.queue.version ~= fold.version then
      if old.queue.is_overtaken or items[1] and items[1].number <= fold.last then
        totals.write(old, now)
        demand = 'fold'
      end
      return
    end

    local new = fold.totals
    for _, name in ipairs(COUNTERS) do
      new[name] = old[name]
    end
    new.queue = { version = fold.version + 1, count = old.queue.count }
    new.queue.extra_ms = fold.extra_ms
    new.queue.is_watched = fold.is_watched
    for _, item in ipairs(items) do
      if item.number > fold.last then
        push(new, item)
      end
    end
    totals.write(new, now)
    -- The later items are their own clients' work.
    demand = nil
  end

  -- Adds the totals to a reply, if the client should fold them and has said that it can.
  function totals.wrap(reply)
    return demand and request.filings ~= '' and { reply, demand, stored } or reply
  end
end
