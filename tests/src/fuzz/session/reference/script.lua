-- ARGV holds an ending, and then for each command `call` or `pcall`, the number of its words, and the words.
local replies, at = {}, 2
while ARGV[at] do
  local last = at + 1 + tonumber(ARGV[at + 1])
  replies[#replies + 1] = redis[ARGV[at]](unpack(ARGV, at + 2, last))
  at = last + 1
end
if ARGV[1] == 'raise' then error(redis.error_reply('MINE raised')) end
if ARGV[1] == 'refuse' then return redis.error_reply('BUSY refused') end
if ARGV[1] == 'last' then return replies[#replies] end
return replies
