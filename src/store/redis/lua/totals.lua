
-- TOTALS, which is JSON. The script keeps its counters. All other members are the client's: the script only puts
-- entries into the member `queue`, and a client folds them in. The client also says how: see `Filing` in queue.rs.

-- How long the totals last at least, if their fold has asked for `extra_ms`.
local LONG_AGE = 34560000000

local totals = {
  LONGEST_AGE = math.max(tonumber(request.retention.totals_age), LONG_AGE),
  -- The text that this request has stored, and what the client should do: 'fold' it, or 'look' whether that matters.
  stored = false,
  demand = false,
}

-- Whether a TTL would let the server evict a key. What raises an alarm then has none, and sweep.rs removes it.
function totals.is_ttl_unsafe()
  return PINS and pins.are_needed()
end

-- Adds the totals to a reply, if the client should fold them and has said that it can.
function totals.wrap(reply)
  return totals.demand and request.loss_filings ~= '' and { reply, totals.demand, totals.stored } or reply
end

on_demand(totals, function()
  local COUNTERS = {
    'runs', 'held', 'waited', 'already_done', 'timeouts', 'unproven_reclaims', 'last_run_ms', 'blocked_ms', 'recent',
    'finished', 'lost', 'kept_ms',
  }
  local FOLD_EVERY = 16
  local MOST_QUEUED = 256
  -- The priorities above 0, as `FoldUrgency` describes them.
  local IF_WATCHED, AT_ONCE, VITAL = 1, 2, 3
  -- Ends the text. Any other writer drops it, and so shows that it has overtaken the queue.
  local SIGNATURE = '\n'
  -- The queue's items are written last, between these two.
  local BEFORE_ITEMS, AFTER_ITEMS = ',"items":[', ']}}' .. SIGNATURE

  local function is_queue(queue)
    if type(queue) ~= 'table' or type(queue.version) ~= 'number' or type(queue.count) ~= 'number' then
      return false
    end
    for _, item in ipairs(type(queue.items) == 'table' and queue.items or { queue.items }) do
      if type(item) ~= 'table' or type(item.priority) ~= 'number' or type(item.number) ~= 'number' then
        return false
      end
    end
    return true
  end

  -- Decodes all but the items, which are most of the text, and notes in `queue.unread` where they are. Returns nil if
  -- they may matter: if one is urgent, their fold is overdue, or another writer has stored the text.
  local function decode_without_items(text)
    local at = string.sub(text, -#AFTER_ITEMS) == AFTER_ITEMS and string.find(text, BEFORE_ITEMS, 1, true)
    -- Only a name can match, since a quote inside a string is escaped.
    local function find(member)
      return string.find(text, member, at, true)
    end
    local number_at = at and find('number":')
    if not number_at or find('priority":' .. AT_ONCE) or find('priority":' .. VITAL) then
      return nil
    end
    local first = tonumber(string.match(text, '^number":(%d*)', number_at))
    local is_json, all = pcall(cjson.decode, string.sub(text, 1, at - 1) .. '}}')
    if first and is_json and all.runs and is_queue(all.queue) and all.queue.count - first < FOLD_EVERY then
      all.queue.unread = { text = text, from = at + #BEFORE_ITEMS, count = all.queue.count - first + 1 }
      return all
    end
  end

  -- Encodes the totals with the queue's items last, and the unread ones copied as text.
  local function encode(all)
    local queue = all.queue
    local items, unread = queue.items, queue.unread
    if not (unread or items and items[1]) then
      return cjson.encode(all) .. SIGNATURE
    end
    all.queue, queue.items, queue.unread = nil, nil, nil
    local others, of_queue = string.sub(cjson.encode(all), 1, -2), string.sub(cjson.encode(queue), 1, -2)
    all.queue, queue.items, queue.unread = queue, items, unread

    local earlier = unread and string.sub(unread.text, unread.from, -#AFTER_ITEMS - 1) or ''
    local later = items and string.sub(cjson.encode(items), 2, -2) or ''
    local comma = unread and items and ',' or ''
    return others .. ',"queue":' .. of_queue .. BEFORE_ITEMS .. earlier .. comma .. later .. AFTER_ITEMS
  end

  -- Reads the totals. A caller whose own item has a `priority` below AT_ONCE may get earlier items unread.
  function totals.read(now, priority)
    local text = redis.call('GET', TOTALS) or '{}'
    local routine = priority and priority < AT_ONCE and decode_without_items(text)
    if routine then
      return routine
    end

    local is_json, all = pcall(cjson.decode, text)
    if not (is_json and type(all) == 'table' and all.runs) then
      return { runs = {}, finished = '', lost = '', queue = { version = now, count = 0 } }
    end

    all.queue = is_queue(all.queue) and all.queue or { version = now, count = 0 }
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
    local text = encode(all)
    redis.call('SET', TOTALS, text, unpack(all.expires_ms and {} or { 'PX', string.format('%.0f', age) }))

    totals.stored = text
    if is_due or #items + (queue.unread and queue.unread.count or 0) >= FOLD_EVERY then
      totals.demand = 'fold'
    elseif queue.is_watched and items[1] and items[#items].priority == IF_WATCHED then
      totals.demand = 'look'
    end
  end

  -- Follows `path` as far as it leads through objects. Returns the last object, and the place of its member in `path`.
  local function follow(all, path)
    local parent, at = all, 1
    while at < #path and type(parent[path[at]]) == 'table' do
      parent = parent[path[at]]
      at = at + 1
    end
    return parent, at
  end

  local function is_set(all, path)
    local parent, at = follow(all, path)
    return at == #path and parent[path[at]]
  end

  -- Sets the member at `path`, and keeps what it replaces for the fold.
  local function show(all, path, value)
    local parent, at = follow(all, path)
    local place = cjson.encode({ unpack(path, 1, at) })
    all.queue.hidden = all.queue.hidden or {}
    all.queue.hidden[place] = all.queue.hidden[place] or { value = parent[path[at]] }
    for inner = #path, at + 1, -1 do
      value = { [path[inner]] = value }
    end
    parent[path[at]] = value
  end

  -- Shows the previews of the last item, unless they could cover those of a vital one.
  local function show_last(all, items)
    local item = items[#items]
    for at = 1, #items - 1 do
      if items[at].priority == VITAL and item.priority < VITAL then
        return
      end
    end
    local values = { entry = item.entry, time = item.at_ms, span = { item.from_ms, item.at_ms }, yes = true }
    for _, preview in ipairs(item.previews or {}) do
      if not (preview.unless and is_set(all, preview.unless)) then
        show(all, preview.path, values[preview.value])
      end
    end
  end

  -- Drops the oldest item with the lowest priority.
  local function make_room(items)
    local least = 1
    for at, item in ipairs(items) do
      least = item.priority < items[least].priority and at or least
    end
    if items[least].priority < VITAL then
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
    -- A run that was counted as lost may have been overtaken by another. Only the fold can tell.
    if item.was_lost and item.priority < VITAL then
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
    local old = totals.read(now, 0)
    -- The items matter only if the fold has not seen just these.
    if old.queue.version ~= fold.version or old.queue.count ~= fold.last then
      old = totals.read(now)
    end
    local items = old.queue.items or {}
    if old.queue.version ~= fold.version then
      if old.queue.is_overtaken or items[1] and items[1].number <= fold.last then
        totals.write(old, now)
        totals.demand = 'fold'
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
    totals.demand = false
  end
end)
