-- Builds the environment of scripts. It serves many invocations, so a script must be able to change
-- nothing in it that `begin_invocation` does not reset.
--
-- The limits are checked between instructions. So each function of Lua's library that could run for
-- long without one is replaced by one that works in pieces. Others are replaced because the tables
-- of the libraries are read-only. A test compares every replacement with Redis.
--
-- This Lua lacks the fixes that Redis has for CVE-2025-49844 (a collection while compiling),
-- CVE-2025-46817 (an overflow in `unpack`) and CVE-2025-46819 (an overflow in the lexer, by a huge
-- source). So scripts must never get `load`, `loadstring` or the original `unpack`.

-- The functions of `library.rs`.
local host = ...
local caught, fail, note_refusal, search = host.caught, host.fail, host.note_refusal, host.search
local error, pcall, select, tonumber, tostring, type = error, pcall, select, tonumber, tostring, type
local next, pairs, rawget, rawset, unpack = next, pairs, rawget, rawset, unpack
local getmetatable, setmetatable, collectgarbage, gcinfo = getmetatable, setmetatable, collectgarbage, gcinfo
local abs, floor, max, min, modf, random = math.abs, math.floor, math.max, math.min, math.modf, math.random
local concat, insert, remove, sort = table.concat, table.insert, table.remove, table.sort
local format, sub = string.format, string.sub

local globals = {
  _VERSION = _VERSION, assert = assert, error = error, ipairs = ipairs,
  rawequal = rawequal, select = select, tonumber = tonumber, tostring = tostring, type = type,
}

-- Arguments. These functions take the name of a function, a position, and all its arguments.

local function bad_argument(name, at, why)
  fail("bad argument #" .. at .. " to '?' (" .. why .. ")", name)
end

local function wrong_type(wanted, name, at, ...)
  local found = select("#", ...) < at and "no value" or type((select(at, ...)))
  bad_argument(name, at, wanted .. " expected, got " .. found)
end

local function text(name, at, ...)
  local value = select(at, ...)
  if type(value) == "string" then return value end
  if type(value) ~= "number" then wrong_type("string", name, at, ...) end
  return tostring(value)
end

-- A number as C converts it to 64 bits on x86.
local function long(name, at, ...)
  local number = tonumber((select(at, ...))) or wrong_type("number", name, at, ...)
  return number > -2 ^ 63 and number < 2 ^ 63 and modf(number) or -2 ^ 63
end

local function wrap_to_32_bits(number)
  return (number % 2 ^ 32 + 2 ^ 31) % 2 ^ 32 - 2 ^ 31
end

local function integer(...)
  return (wrap_to_32_bits(long(...)))
end

-- Takes the results of `pcall` on an original function, so that its errors name the script's line.
local function result(name, has_returned, ...)
  if not has_returned then fail((...), name) end
  return ...
end

-- Errors. `caught` raises the error again if the script is beyond a limit.

local function with_error_text(has_returned, ...)
  if has_returned then return true, ... end
  local problem = caught((...))
  local line = type(problem) == "table" and problem.err
  return false, (type(line) == "string" or type(line) == "number") and line or problem
end

function globals.pcall(body, ...) return with_error_text(pcall(body, ...)) end

-- Lua's own xpcall would run the handler inside the hook, where no limit is checked.
local function with_handler(handler, has_returned, ...)
  if has_returned then return true, ... end
  local problem = caught((...))
  -- A handler also gets its own errors, until Lua's stack of C calls would be full.
  for _ = 1, type(handler) == "function" and 200 or 0 do
    local is_handled, value = pcall(handler, problem)
    if is_handled then return false, value end
    problem = caught(value)
  end
  return false, "error in error handling"
end

function globals.xpcall(...)
  if select("#", ...) < 2 then bad_argument("xpcall", 2, "value expected") end
  local body, handler = ...
  return with_handler(handler, pcall(body))
end

-- Read-only tables. A script sees an empty proxy, and `contents` has the table behind it.

local READ_ONLY = "Attempt to modify a readonly table"
local contents = {}
local shown_metatables = {}

local function refuse_write() error(READ_ONLY, 2) end

local function read_only(fields)
  local proxy = setmetatable({}, { __index = fields, __newindex = refuse_write })
  contents[proxy] = fields
  return proxy
end

function globals.rawget(...)
  local list, key = ...
  if contents[list] and key ~= nil then return rawget(contents[list], key) end
  return result("rawget", pcall(rawget, ...))
end

function globals.rawset(...)
  if contents[(...)] and select("#", ...) >= 3 then error(READ_ONLY, 0) end
  return result("rawset", pcall(rawset, ...))
end

function globals.next(...)
  local list, key = ...
  if type(list) ~= "table" then wrong_type("table", "next", 1, ...) end
  return next(contents[list] or list, key)
end

function globals.pairs(...)
  local list = ...
  if type(list) ~= "table" then wrong_type("table", "pairs", 1, ...) end
  return contents[list] and globals.next or next, list, nil
end

function globals.getmetatable(...)
  if contents[(...)] then return shown_metatables[(...)] end
  return result("getmetatable", pcall(getmetatable, ...))
end

function globals.setmetatable(...)
  if not contents[(...)] then return result("setmetatable", pcall(setmetatable, ...)) end
  -- An invalid second argument is reported first.
  result("setmetatable", pcall(setmetatable, {}, select(2, ...)))
  error(READ_ONLY, 0)
end

-- The garbage collector. Its pace is only remembered, because a script could otherwise ask for a
-- full collection at each allocation.

local pace, has_old_garbage

local function collect(kibibytes)
  for _ = 0, kibibytes, 4 do
    if collectgarbage("step", min(kibibytes, 4)) then return true end
  end
  return false
end

local function collect_all()
  -- The first cycle may have begun before the latest objects became garbage.
  collect(2 ^ 32)
  collect(2 ^ 32)
end

-- The collector's figures must say nothing about earlier invocations.
local function collect_old_garbage()
  if has_old_garbage then collect_all() end
  has_old_garbage = false
end

function globals.gcinfo()
  collect_old_garbage()
  return gcinfo()
end

function globals.collectgarbage(...)
  collect_old_garbage()
  local option, amount = ...
  -- C would ignore what follows a zero byte.
  option = option == nil and "collect" or select(3, search(text("collectgarbage", 1, ...), "^(%Z*)", 1, "match"))
  if option ~= "collect" and option ~= "step" and not pace[option] then
    return result("collectgarbage", pcall(collectgarbage, ...))
  end
  amount = amount == nil and 0 or integer("collectgarbage", 2, ...)
  if option == "step" then return collect(amount % 2 ^ 32) end
  if option == "collect" then
    collect_all()
    return 0
  end
  local before = pace[option]
  pace[option] = amount
  return before
end

-- Functions that convert any number of arguments. Reading a long numeral or printing a huge number
-- is slow, so that is first done here, where the time limit can end it.

local function rehearse(...)
  local values = { ... }
  for at = 1, select("#", ...) do
    local number = tonumber(values[at])
    if number and abs(number) > 1e30 then format("%f", number) end
  end
end

for name, library in pairs({ char = string, format = string, max = math, min = math }) do
  local original = library[name]
  library[name] = function(...)
    if select("#", ...) > 8 then rehearse(...) end
    local has_returned, value = pcall(original, ...)
    if not has_returned then fail(value, name) end
    return value
  end
end

-- Strings.

local function search_arguments(name, ...)
  local subject, pattern, from = ...
  if type(subject) ~= "string" then subject = text(name, 1, ...) end
  if type(pattern) ~= "string" then pattern = text(name, 2, ...) end
  if from == nil then return subject, pattern, 1 end
  from = long(name, 3, ...)
  if from < 0 then from = #subject + from + 1 end
  return subject, pattern, min(max(from, 1), #subject + 1)
end

local function captures(subject, first, last, ...)
  if not first then return nil end
  if ... then return ... end
  return sub(subject, first, last)
end

function string.find(...)
  local subject, pattern, from = search_arguments("find", ...)
  return search(subject, pattern, from, select(4, ...) and "plain" or "find")
end

function string.match(...)
  local subject, pattern, from = search_arguments("match", ...)
  return captures(subject, search(subject, pattern, from, "match"))
end

local function matches(subject, pattern)
  local from = 1
  local function advance(first, last, ...)
    if not first then return end
    from = max(first, last) + 1
    return captures(subject, first, last, ...)
  end
  return function() return advance(search(subject, pattern, from, "gmatch")) end
end

for _, name in pairs({ "gmatch", "gfind" }) do
  string[name] = function(...) return matches(text(name, 1, ...), text(name, 2, ...)) end
end

function string.gsub(...)
  local subject, pattern = text("gsub", 1, ...), text("gsub", 2, ...)
  local with, most = select(3, ...)
  most = most == nil and #subject + 1 or integer("gsub", 4, ...)
  if sub(pattern, 1, 1) == "^" then most = min(most, 1) end
  local mode = "match"
  if type(with) == "string" or type(with) == "number" then
    return host.substitute(subject, pattern, with, max(most, 0))
  elseif type(with) == "table" then
    local values = with
    with, mode = function(key) return values[key] end, "key"
  elseif type(with) ~= "function" then
    bad_argument("gsub", 3, "string/function/table expected")
  end
  local parts, count, copied, from = {}, 0, 0, 1
  local function replace(first, last, ...)
    if not first then return false end
    local new = with(captures(subject, first, last, ...)) or sub(subject, first, last)
    if type(new) ~= "string" and type(new) ~= "number" then
      fail("invalid replacement value (a " .. type(new) .. ")")
    end
    count = count + 1
    parts[count] = sub(subject, copied + 1, first - 1) .. new
    copied, from = last, max(first, last) + 1
    return true
  end
  while count < most and replace(search(subject, pattern, from, mode)) do end
  return concat(parts) .. sub(subject, copied + 1), count
end

function string.rep(...)
  return host.rep(text("rep", 1, ...), max(integer("rep", 2, ...), 0))
end

string.dump = nil

-- Tables.

-- Lua's C code overflows on indexes near the limits of 32 bits.
local INDEX_MAX = 2 ^ 29
-- The most values that a function of Lua's library can return.
local RESULTS_MAX = 8000
-- How many elements are joined between two checks of the limits.
local CONCAT_PIECE = 4096

-- Whether C can shift these elements quickly. The length of a table with holes can be far more than
-- its memory, and shifting a hole can rebuild the whole table. A random sample misses few holes.
local function is_dense(list, first, last)
  if first < 1 or last > INDEX_MAX then return false end
  while last - first > 128 do
    first = first + random(128)
    if rawget(list, first) == nil then return false end
  end
  return true
end

function table.insert(...)
  local list, at, value = ...
  if type(list) ~= "table" then wrong_type("table", "insert", 1, ...) end
  local count = select("#", ...)
  if count == 2 then
    at, value = #list + 1, at
  elseif count == 3 then
    at = integer("insert", 2, ...)
  else
    fail("wrong number of arguments to 'insert'")
  end
  if contents[list] then error(READ_ONLY, 0) end
  if at <= #list then
    if is_dense(list, at, #list) then return insert(list, at, value) end
    for to = #list + 1, at + 1, -1 do rawset(list, to, rawget(list, to - 1)) end
  end
  rawset(list, at, value)
end

function table.remove(...)
  local list, at = ...
  if type(list) ~= "table" then wrong_type("table", "remove", 1, ...) end
  if at == nil then return remove(list) end
  at = integer("remove", 2, ...)
  local last = #list
  if at < 1 or at > last or is_dense(list, at, last) then return remove(list, at) end
  local value = rawget(list, at)
  for to = at, last do rawset(list, to, rawget(list, to + 1)) end
  return value
end

function table.concat(...)
  local list, separator, first, last = ...
  if separator ~= nil then separator = text("concat", 2, ...) end
  if type(list) ~= "table" then wrong_type("table", "concat", 1, ...) end
  first = first == nil and 1 or integer("concat", 3, ...)
  last = last == nil and #list or integer("concat", 4, ...)
  local pieces = {}
  for from = first, last, CONCAT_PIECE do
    pieces[#pieces + 1] = result("concat", pcall(concat, list, separator, from, min(from + CONCAT_PIECE - 1, last)))
  end
  return #pieces == 1 and pieces[1] or concat(pieces, separator)
end

local function is_less(a, b) return a < b end

function table.sort(...)
  local list, is_before = ...
  if type(list) ~= "table" then wrong_type("table", "sort", 1, ...) end
  if is_before ~= nil and type(is_before) ~= "function" then wrong_type("function", "sort", 2, ...) end
  -- Each comparison must be an instruction, also if `is_before` is written in C.
  local has_returned, problem = pcall(sort, list, is_before and function(a, b) return is_before(a, b) end or is_less)
  if has_returned then return end
  if problem == "invalid order function for sorting" then fail(problem) end
  problem = caught(problem)
  error(type(problem) == "string" and host.substitute(problem, "^library:%d+: ", "", 1) or problem, 0)
end

for _, name in pairs({ "foreach", "foreachi" }) do
  local original = table[name]
  table[name] = function(...)
    local list, visit = ...
    if type(list) ~= "table" then wrong_type("table", name, 1, ...) end
    if type(visit) ~= "function" then wrong_type("function", name, 2, ...) end
    return original(contents[list] or list, function(key, value) return visit(key, value) end)
  end
end

function globals.unpack(...)
  local list, first, last = ...
  if type(list) ~= "table" then wrong_type("table", "unpack", 1, ...) end
  first = first == nil and 1 or integer("unpack", 2, ...)
  last = last == nil and #list or integer("unpack", 3, ...)
  local count = last - first + 1
  if count <= 0 then return end
  if count + select("#", ...) > RESULTS_MAX then fail("too many results to unpack") end
  if abs(first) <= INDEX_MAX then return unpack(...) end
  local copy = {}
  for at = 1, count do copy[at] = rawget(list, first + at - 1) end
  return unpack(copy, 1, count)
end

-- Random numbers. Those of the C library have a state that all scripts would share.

function math.randomseed(...)
  host.random(integer("randomseed", 1, ...))
end

function math.random(...)
  local fraction, count = host.random(), select("#", ...)
  if count == 0 then return fraction end
  if count > 2 then fail("wrong number of arguments") end
  local low = count == 1 and 1 or integer("random", 1, ...)
  local high = integer("random", count, ...)
  if low > high then bad_argument("random", count, "interval is empty") end
  return low + floor(fraction * (high - low + 1))
end

-- JSON, MessagePack, and operations on 32 bits.

local cjson = { null = host.null() }

function cjson.encode(...)
  if select("#", ...) ~= 1 then bad_argument("encode", 1, "expected 1 argument") end
  return host.encode((...))
end

function cjson.decode(...)
  if select("#", ...) ~= 1 then bad_argument("decode", 1, "expected 1 argument") end
  return host.decode(text("decode", 1, ...))
end

local cmsgpack = {}

function cmsgpack.pack(...)
  if select("#", ...) == 0 then bad_argument("pack", 0, "MessagePack pack needs input.") end
  return host.pack({ ... }, select("#", ...))
end

-- Reads up to `limit` values from an offset. Unless it reads all from the start, the first result is the
-- offset of the next value, or -1 at the end.
local function unpack_values(bytes, limit, offset)
  if offset < 0 or limit < 0 then
    error("Invalid request to unpack with offset of " .. offset .. " and limit of " .. #bytes .. ".", 0)
  elseif offset > #bytes then
    error("Start offset " .. offset .. " greater than input length " .. #bytes .. ".", 0)
  end
  local reads_all, values, count = limit == 0 and offset == 0, {}, 0
  while offset < #bytes and (reads_all or count < limit) do
    count = count + 1
    values[count], offset = host.unpack(bytes, offset)
  end
  if reads_all then return globals.unpack(values, 1, count) end
  return offset == #bytes and -1 or offset, globals.unpack(values, 1, count)
end

function cmsgpack.unpack(...)
  return unpack_values(text("unpack", 1, ...), 0, 0)
end

function cmsgpack.unpack_one(...)
  local offset = select(2, ...) == nil and 0 or integer("unpack_one", 2, ...)
  return unpack_values(text("unpack_one", 1, ...), 1, offset)
end

function cmsgpack.unpack_limit(...)
  local limit = integer("unpack_limit", 2, ...)
  local offset = select(3, ...) == nil and 0 or integer("unpack_limit", 3, ...)
  return unpack_values(text("unpack_limit", 1, ...), limit, offset)
end

local bit = {}

local function number(name, at, ...)
  return tonumber((select(at, ...))) or wrong_type("number", name, at, ...)
end

for _, name in pairs({ "tobit", "bnot", "bswap" }) do
  bit[name] = function(...) return host.bits(name, number(name, 1, ...), 0) end
end

for _, name in pairs({ "lshift", "rshift", "arshift", "rol", "ror" }) do
  bit[name] = function(...) return host.bits(name, number(name, 1, ...), number(name, 2, ...)) end
end

for _, name in pairs({ "band", "bor", "bxor" }) do
  bit[name] = function(...)
    local values, all = { ... }, host.bits("tobit", number(name, 1, ...), 0)
    for at = select("#", ...), 2, -1 do
      all = host.bits(name, all, tonumber(values[at] or false) or number(name, at, ...))
    end
    return all
  end
end

function bit.tohex(...)
  local value = host.bits("tobit", number("tohex", 1, ...), 0) % 2 ^ 32
  local digits = select("#", ...) < 2 and 8 or host.bits("tobit", number("tohex", 2, ...), 0)
  return sub(format(digits < 0 and "%08X" or "%08x", value), 9 - min(abs(digits), 8))
end

-- The functions of Redis.

local WRONG_ARGUMENTS = "ERR wrong number or type of arguments"

local function is_one_string(...)
  return select("#", ...) == 1 and type((...)) == "string"
end

local function raise(message) error({ err = "ERR " .. message }) end

local redis = { LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3, sha1hex = host.sha1hex }

function redis.status_reply(...)
  return is_one_string(...) and { ok = ... } or { err = WRONG_ARGUMENTS }
end

function redis.error_reply(...)
  return { err = is_one_string(...) and host.error_line(...) or WRONG_ARGUMENTS }
end

-- A script's effects are always what is replicated.
function redis.replicate_commands() return true end

-- It only checks its arguments, because a client must not be able to fill the node's log.
function redis.log(...)
  if select("#", ...) < 2 then raise("redis.log() requires two arguments or more.") end
  local level = tonumber((...)) or raise("First argument must be a number (log level).")
  if not (level > -1 and level < 4) then raise("Invalid debug level.") end
end

function redis.setresp(...)
  if select("#", ...) ~= 1 then raise("redis.setresp() requires one argument.") end
  local version = floor(tonumber(...) or 0)
  if version == 2 then return end
  if version ~= 3 then raise("RESP version must be 2 or 3.") end
  note_refusal()
  raise("scripts get the replies of commands only in RESP2")
end

-- What Redis has and this sandbox lacks. A script that fails after it has asked for one of these
-- names writes nothing.

local ABSENT = {
  [globals] = " coroutine load loadstring os struct ",
  [cjson] = " new decode_array_with_array_mt decode_invalid_numbers decode_max_depth encode_invalid_numbers"
    .. " encode_keep_buffer encode_max_depth encode_number_precision encode_sparse_array _NAME _VERSION ",
  [string] = " dump ",
  [redis] = " acl_check_cmd breakpoint debug set_repl REDIS_VERSION REDIS_VERSION_NUM"
    .. " REPL_ALL REPL_AOF REPL_NONE REPL_REPLICA REPL_SLAVE ",
}

local function note_if_absent(library, name)
  if type(name) == "string" and search(ABSENT[library], " " .. name .. " ", 1, "plain") then note_refusal() end
end

local function missing_global(_, name)
  note_if_absent(globals, name)
  error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
end

globals.redis = read_only(setmetatable(redis, { __index = note_if_absent }))
globals.string = read_only(setmetatable(string, { __index = note_if_absent }))
globals.cjson = read_only(setmetatable(cjson, { __index = note_if_absent }))
globals.cmsgpack = read_only(cmsgpack)
globals.bit = read_only(bit)
globals.table = read_only(table)
globals.math = read_only(math)
globals._G = read_only(setmetatable(globals, { __index = missing_global }))
shown_metatables[globals._G] = read_only({ __index = missing_global })
getmetatable("").__metatable = read_only({ __index = globals.string })

local function packing(call)
  return function(...) return (call({ ... }, select("#", ...))) end
end

local function begin_invocation(call, protected_call, packs)
  if packs then call, protected_call = packing(call), packing(protected_call) end
  redis.call, redis.pcall = call, protected_call
  pace, has_old_garbage = { setpause = 200, setstepmul = 200 }, true
end

return globals, begin_invocation
