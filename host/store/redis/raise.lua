-- Raises the format, unless the generation record is missing or has another one by now.
-- KEYS: 1 generation record. ARGV: the format as it was found, and the new one.
if redis.call('HGET', KEYS[1], 'format') ~= ARGV[1] then return 0 end
force('format', ARGV[2])
return 1
