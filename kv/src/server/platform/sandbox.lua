-- The environment of a script. Runs it, and returns whether it returned, and its result or error text.
--
-- The time limit is checked between Lua instructions only, so each C function that could run for long is bounded here.
local script, call, sha1hex, check_time = ...
local error, pcall, rawget, select, tonumber, tostring, type = error, pcall, rawget, select, tonumber, tostring, type
local find, format, gsub, sub, rep = string.find, string.format, string.gsub, string.sub, string.rep
local insert, ipairs, max, sort, unpack = table.insert, ipairs, math.max, table.sort, unpack

-- Matching recurses in C for each item of a pattern.
local MAX_PATTERN_BYTES = 256
local MAX_MATCH_STEPS = 2e8
-- Lua's own limit on the results of a call. Its unpack overflows before it checks that.
local MAX_RESULTS = 8000

-- These reach files, load bytecode, or run code that the time limit does not interrupt.
for _, name in ipairs({
    "collectgarbage", "coroutine", "dofile", "getfenv", "load", "loadfile", "loadstring", "newproxy", "print", "setfenv",
}) do
    _G[name] = nil
end
string.dump = nil

local function message_of(reason)
    return type(reason) == "table" and rawget(reason, "err") or reason
end

-- A script must not catch the error that a limit raises.
local function caught(ok, ...)
    if ok then return ok, ... end
    check_time()
    local reason = ...
    if (type(reason) == "string" or type(reason) == "userdata") and find(tostring(reason), "not enough memory", 1, true) then
        error(reason, 0)
    end
    return false, message_of(reason)
end
function _G.pcall(...) return caught(pcall(...)) end

-- Lua would run the handler with the time limit switched off, so it runs after the call instead.
local function handled(handler, ok, ...)
    if ok then return ok, ... end
    return false, (handler((...)))
end
function _G.xpcall(body, handler) return handled(handler, caught(pcall(body))) end

-- Splits a pattern into its items, each with its repetition, and leaves out the parentheses. A balance or a back reference
-- reads any number of bytes, so it counts as a repetition of any byte.
local function items_of(pattern)
    local items, at = {}, 1
    while at <= #pattern do
        local first, last, item = sub(pattern, at, at), at, nil
        if find(pattern, "^%%[b%d]", at) then
            item, last = { class = ".", times = "-" }, at + (sub(pattern, at + 1, at + 1) == "b" and 3 or 1)
        elseif first == "%" then
            last = at + 1
        elseif first == "[" then
            last = at + (sub(pattern, at + 1, at + 1) == "^" and 2 or 1)
            repeat
                last = last + (sub(pattern, last, last) == "%" and 2 or 1)
            until last > #pattern or sub(pattern, last, last) == "]"
        end
        if not item and first ~= "(" and first ~= ")" then
            local is_repeated = find(pattern, "^[*+?-]", last + 1)
            item = { class = sub(pattern, at, last), times = is_repeated and sub(pattern, last + 1, last + 1) or "" }
            last = last + #item.times
        end
        items[#items + 1], at = item, last + 1
    end
    return items
end

-- Returns whether a repetition can end in one place only: at the end of the text, or before a byte that it does not match.
local function has_one_end(item, following, is_last)
    local literal = following.times == "" and gsub(following.class, "^%%(%p)$", "%1")
    if following.class == "$" then return is_last and literal end
    return literal and #literal == 1 and following.class ~= "." and not find(literal, item.class)
end

-- Returns the number of nested scans of the text in the worst case of a match, and the number of optional items.
local function count_choices(pattern)
    local items, scans, optional, has_run = items_of(pattern), 0, 0, false
    for index, item in ipairs(items) do
        if item.times == "?" then
            optional = optional + 1
        -- A final greedy repetition ends the match.
        elseif item.times ~= "" and (index < #items or item.times == "-") then
            local is_run = index < #items and has_one_end(item, items[index + 1], index + 1 == #items)
            scans, has_run = scans + (is_run and 0 or 1), has_run or is_run
        end
    end
    return scans + (has_run and 1 or 0), optional
end

-- Refuses a match whose worst case is too large.
local function check_match(text, pattern, is_plain, may_anchor)
    check_time()
    local length, size = #tostring(text), #tostring(pattern)
    local steps = length * size / 32
    if not is_plain then
        if size > MAX_PATTERN_BYTES then error("pattern exceeds the limit of 256 bytes", 3) end
        local is_anchored = may_anchor and sub(pattern, 1, 1) == "^"
        local scans, optional = count_choices(sub(pattern, is_anchored and 2 or 1))
        steps = (size / 8 + 1) * 2 ^ optional
        for scan = 1, max(scans + (is_anchored and 0 or 1), 1) do steps = steps * (length + scan) / scan end
    end
    if steps > MAX_MATCH_STEPS then error("pattern is too complex for a string of this length", 3) end
end
for _, name in ipairs({ "find", "match", "gmatch", "gsub" }) do
    local original = string[name]
    string[name] = function(text, pattern, ...)
        if type(text) == "table" or type(pattern) == "table" then error("string expected, got table", 2) end
        local is_literal = type(pattern) == "string" and not find(pattern, "[%^$*+?.(%[%%-]")
        check_match(text, pattern, name == "find" and (is_literal or (select(2, ...))), name ~= "gmatch")
        return original(text, pattern, ...)
    end
end
string.gfind = nil

function string.rep(text, count) return rep(text, text == "" and 0 or count) end

local function is_index(position, last) return position >= -MAX_RESULTS and position <= last end

function _G.unpack(list, first, last)
    first, last = tonumber(first) or 1, tonumber(last) or #list
    if not (is_index(first, 2 ^ 30) and is_index(last, first + MAX_RESULTS)) then error("too many results to unpack", 2) end
    return unpack(list, first, last)
end

-- Inserting moves every element from the position to the length, and a sparse table can have any length.
local function check_move(list, position)
    if not (is_index(tonumber(position) or 0, 2 ^ 21) and #list <= 2 ^ 21) then error("position out of bounds", 3) end
end
function table.insert(list, ...)
    if select("#", ...) > 1 then check_move(list, (...)) end
    return insert(list, ...)
end
local remove = table.remove
function table.remove(list, position)
    check_move(list, position)
    return remove(list, position)
end

function table.sort(list, is_less)
    return sort(list, function(a, b)
        if is_less then return is_less(a, b) end
        return a < b
    end)
end

local function run_command(...)
    local words, count = { ... }, select("#", ...)
    if count == 0 then return { err = "ERR Please specify at least one argument for this redis lib call" } end
    for index = 1, count do
        if type(words[index]) == "number" then words[index] = format("%.17g", words[index]) end
        if type(words[index]) ~= "string" then
            return { err = "ERR Lua redis lib command arguments must be strings or integers" }
        end
    end
    return call(unpack(words))
end

local WRONG_ARGUMENT = { err = "ERR wrong number or type of arguments" }

redis = {
    pcall = run_command,
    call = function(...)
        local reply = run_command(...)
        if type(reply) == "table" and reply.err then error(reply) end
        return reply
    end,
    error_reply = function(text)
        if type(text) ~= "string" then return WRONG_ARGUMENT end
        text = gsub(text, "^%-", "")
        return { err = find(text, " ", 1, true) and text or "ERR " .. text }
    end,
    status_reply = function(text) return type(text) == "string" and { ok = text } or WRONG_ARGUMENT end,
    sha1hex = function(...)
        if select("#", ...) ~= 1 then error({ err = "ERR wrong number of arguments" }) end
        return sha1hex(tostring((...)))
    end,
    setresp = function(version) if version ~= 2 then error("only RESP version 2 is supported", 2) end end,
    replicate_commands = function() return true end,
    log = function() end,
    LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
}

setmetatable(_G, {
    __index = function(_, name) error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2) end,
    __newindex = function() error("Attempt to modify a readonly table", 2) end,
})

local ok, result = pcall(script)
if ok then return true, result end
if type(result) ~= "table" then return false, "ERR " .. tostring(result) end
return false, type(message_of(result)) == "string" and message_of(result) or "ERR unknown error"
