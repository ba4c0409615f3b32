-- Raises the revision without a write. ARGV: 3 the revision.
local wanted = tonumber(ARGV[3])
if wanted > revision then
  force('state', struct.pack('>c56I8I8I8I8I8', whose, wanted, hard, confirmed, clock, skew))
end
return {'OK'}
