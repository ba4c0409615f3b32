-- Reads the store's clock, which is the server's plus the skew and never falls. Commits
-- skip this to save a call.
--
-- The last argument is the caller's estimate of the store's clock, or 0 if it has none.
-- A difference from it shows that the server's clock was stepped, and the skew absorbs
-- the step, so that the store's clock keeps its pace. The skew is never negative, so a
-- step forward is absorbed only as far as it undoes earlier steps back.
local time = call('TIME')
local servertime = time[1] * 1000000 + time[2]
local estimate = tonumber(ARGV[#ARGV])
local expected = math.max(clock, estimate)
local step = servertime + skew - expected
-- An estimate is late by the latency of two calls, and the stored clock by the time since
-- the last commit.
local lateness = estimate > 0 and 5000000 or 60000000
if step < -1000000 or skew > 0 and step > lateness then
  clock, skew = expected, math.max(0, expected - servertime)
  -- A server that rejects the write must still serve the read.
  redis.pcall('HSET', meta, 'state', whose .. struct.pack('>I8I8I8I8I8', revision, hard, confirmed, clock, skew))
end
clock = math.max(clock, servertime + skew)
