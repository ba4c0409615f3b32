-- Applies one batch of a restore, unless an earlier batch was lost or another restore
-- has taken over. The journal lists the keys written, so that a repeat can delete them.
--
-- KEYS: 1 generation record, 2 journal, then one for each command. ARGV: the expected
-- and the next state, then the name, argument count and arguments of each command.
if redis.call('HGET', KEYS[1], 'state') ~= ARGV[1] then return 0 end
local at = 3
for i = 3, #KEYS do
  local command, count = ARGV[at], tonumber(ARGV[at + 1])
  if command ~= 'DEL' and KEYS[i] ~= KEYS[1] then redis.call('ZADD', KEYS[2], 0, KEYS[i]) end
  redis.call(command, KEYS[i], unpack(ARGV, at + 2, at + 1 + count))
  if command == 'DEL' then redis.call('ZREM', KEYS[2], KEYS[i]) end
  at = at + 2 + count
end
force('state', ARGV[2])
return 1
