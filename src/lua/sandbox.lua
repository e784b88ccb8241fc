-- Builds the environment of one script, from the functions that `library.rs` passes in.
--
-- The limits are checked between instructions. So each function of Lua's library that could run for
-- long without one is replaced, or first takes the steps that it will need.

local host = ...
local caught, fail, search, take = host.caught, host.fail, host.search, host.take
local error, pcall, select, tonumber, tostring, type = error, pcall, select, tonumber, tostring, type
local ceil, floor, max, min = math.ceil, math.floor, math.max, math.min
local concat, insert, remove, sort, unpack = table.concat, table.insert, table.remove, table.sort, unpack
local rep, sub = string.rep, string.sub

local function refuse(value, at, name, wanted)
  fail("bad argument #" .. at .. " to '" .. name .. "' (" .. wanted .. " expected, got " .. type(value) .. ")")
end

local function text(value, at, name)
  if type(value) == "string" then return value end
  if type(value) ~= "number" then refuse(value, at, name, "string") end
  return tostring(value)
end

-- Lua's C code overflows on integers near the limits of 32 bits, so larger ones are cut off.
local function integer(value, at, name, default)
  if value == nil and default then value = default end
  local number = tonumber(value)
  if not number or number ~= number then refuse(value, at, name, "number") end
  return number < 0 and max(ceil(number), -2 ^ 29) or min(floor(number), 2 ^ 29)
end

local function length(list, name)
  if type(list) ~= "table" then refuse(list, 1, name, "table") end
  return #list
end

-- Errors. `caught` raises the error again if the script is beyond a limit.

local function outcome(handler, has_returned, ...)
  if has_returned then return true, ... end
  local problem = caught((...))
  if not handler then return false, problem end
  -- Lua's own xpcall would run the handler inside the hook, where no limit is checked.
  local is_handled, result = pcall(handler, problem)
  if is_handled then return false, result end
  return false, caught(result)
end

-- Strings.

local function start(subject, from, name)
  from = integer(from, 3, name, 1)
  if from < 0 then from = #subject + from + 1 end
  return min(max(from, 1), #subject + 1)
end

local function captures(subject, first, last, ...)
  if not first then return nil end
  if ... then return ... end
  return sub(subject, first, last)
end

function string.find(subject, pattern, from, is_plain)
  subject = text(subject, 1, "find")
  return search(subject, text(pattern, 2, "find"), start(subject, from, "find"), is_plain and "plain" or nil)
end

function string.match(subject, pattern, from)
  subject = text(subject, 1, "match")
  return captures(subject, search(subject, text(pattern, 2, "match"), start(subject, from, "match")))
end

function string.gmatch(subject, pattern)
  subject, pattern = text(subject, 1, "gmatch"), text(pattern, 2, "gmatch")
  local from = 1
  local function advance(first, last, ...)
    if not first then return end
    from = max(first, last) + 1
    return captures(subject, first, last, ...)
  end
  return function() return advance(search(subject, pattern, from, "anywhere")) end
end

local function expand(template, whole, ...)
  local parts, from = {}, 1
  while true do
    local at = search(template, "%", from, "plain")
    if not at then return concat(parts) .. sub(template, from) end
    local part = sub(template, at + 1, at + 1)
    local index = tonumber(part)
    if index == 0 then
      part = whole
    elseif index then
      part = select(index, ...) or fail("invalid capture index")
    end
    parts[#parts + 1] = sub(template, from, at - 1) .. part
    from = at + 2
  end
end

local function replacement(with, whole, ...)
  if type(with) == "string" then return expand(with, whole, ...) end
  local value
  if type(with) == "table" then value = with[(...)] else value = with(...) end
  if value and type(value) ~= "string" and type(value) ~= "number" then
    fail("invalid replacement value (a " .. type(value) .. ")")
  end
  return value or whole
end

function string.gsub(subject, pattern, with, most)
  subject, pattern = text(subject, 1, "gsub"), text(pattern, 2, "gsub")
  if type(with) ~= "table" and type(with) ~= "function" then with = text(with, 3, "gsub") end
  most = integer(most, 4, "gsub", #subject + 1)
  if sub(pattern, 1, 1) == "^" then most = min(most, 1) end
  local parts, count, copied, from = {}, 0, 0, 1
  local function replace(first, last, ...)
    if not first then return false end
    local new = replacement(with, sub(subject, first, last), captures(subject, first, last, ...))
    count = count + 1
    parts[count] = sub(subject, copied + 1, first - 1) .. new
    copied, from = last, max(first, last) + 1
    return true
  end
  while count < most and replace(search(subject, pattern, from)) do end
  return concat(parts) .. sub(subject, copied + 1), count
end

function string.rep(part, count)
  part, count = text(part, 1, "rep"), integer(count, 2, "rep")
  if part == "" then return "" end
  take(#part * count / 16)
  return rep(part, count)
end

string.dump, string.gfind = nil, nil

-- Tables. The length of a table with holes can be far more than its memory.

function table.insert(list, ...)
  local count = length(list, "insert")
  if select("#", ...) ~= 2 then return insert(list, ...) end
  local at, value = ...
  at = integer(at, 2, "insert")
  take((count - at) / 4)
  return insert(list, at, value)
end

function table.remove(list, at)
  local count = length(list, "remove")
  if at == nil then return remove(list) end
  at = integer(at, 2, "remove")
  take((count - at) / 4)
  return remove(list, at)
end

function table.concat(list, separator, first, last)
  return concat(list, separator, integer(first, 3, "concat", 1), integer(last, 4, "concat", length(list, "concat")))
end

function table.sort(list, is_before)
  if is_before == nil then return sort(list, function(a, b) return a < b end) end
  return sort(list, function(a, b) return is_before(a, b) end)
end

table.foreach, table.foreachi, table.setn = nil, nil, nil

-- Random numbers. Those of the C library have a state that all scripts would share.

local seed

function math.randomseed(number)
  seed = floor(tonumber(number) or refuse(number, 1, "randomseed", "number")) % 2147483646 + 1
end

function math.random(low, high)
  seed = seed * 48271 % 2147483647
  local fraction = (seed - 1) / 2147483646
  if low == nil then return fraction end
  if high == nil then low, high = 1, low end
  low, high = floor(low), floor(high)
  if low > high then fail("bad argument to 'random' (interval is empty)") end
  return low + floor(fraction * (high - low + 1))
end

math.randomseed(host.seed)

-- The functions of Redis.

local WRONG_ARGUMENTS = "ERR wrong number or type of arguments"

local function is_one_string(...)
  return select("#", ...) == 1 and type((...)) == "string"
end

local redis = {
  call = host.call, pcall = host.pcall, sha1hex = host.sha1hex,
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
}

function redis.status_reply(...)
  return is_one_string(...) and { ok = ... } or { err = WRONG_ARGUMENTS }
end

function redis.error_reply(...)
  if not is_one_string(...) then return { err = WRONG_ARGUMENTS } end
  local line = ...
  if sub(line, 1, 1) == "-" then line = sub(line, 2) end
  return { err = search(line, " ", 1, "plain") and line or "ERR " .. line }
end

-- A script's effects are always what is replicated.
function redis.replicate_commands() return true end

-- A client must not be able to fill the node's log.
function redis.log() end

function redis.setresp(version)
  if version ~= 2 then error({ err = "ERR scripts get the replies of commands only in RESP2" }) end
end

-- The globals.

local globals = {
  KEYS = host.KEYS, ARGV = host.ARGV, redis = redis, math = math, string = string, table = table,
  _VERSION = _VERSION, assert = assert, collectgarbage = collectgarbage, error = error, gcinfo = gcinfo,
  getmetatable = getmetatable, ipairs = ipairs, next = next, pairs = pairs, rawequal = rawequal,
  rawget = rawget, rawset = rawset, select = select, setmetatable = setmetatable, tonumber = tonumber,
  tostring = tostring, type = type,
}

function globals.pcall(...) return outcome(nil, pcall(...)) end

function globals.xpcall(body, handler) return outcome(handler, pcall(body)) end

function globals.unpack(list, first, last)
  return unpack(list, integer(first, 2, "unpack", 1), integer(last, 3, "unpack", length(list, "unpack")))
end

setmetatable(globals, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
})

globals._G = setmetatable({}, {
  __index = globals,
  __newindex = function() error("Attempt to modify a readonly table", 2) end,
  __metatable = false,
})

return globals._G
