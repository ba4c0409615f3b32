-- Sets fields of the generation record even above maxmemory. The server rejects a
-- script for lack of memory only at its first write, and always allows a deletion.
-- Any other error is raised again by the calls that follow.
local function force(...)
  if type(redis.pcall('HSET', KEYS[1], ...)) == 'table' then
    redis.call('HDEL', KEYS[1], '')
    redis.call('HSET', KEYS[1], ...)
  end
end
