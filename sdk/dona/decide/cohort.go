package decide

import (
	"strconv"

	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/internal/routing/hash"
	"github.com/dodona-project/dodona/internal/routing/match"
)

// unleashVariantSeed is the seed with which Unleash assigns variants.
const unleashVariantSeed = 86028157

// bucketing assigns requests to the buckets of a percentage or a split.
type bucketing struct {
	attribute string // empty = the unit
	salt      string
	unleash   bool
	seed      uint32 // of Unleash's hash
	size      uint32 // number of positions
}

// includes tests whether a request is in the cohort of the positions below limit.
func (b *bucketing) includes(e *evaluation, limit uint32) match.Verdict {
	if allOrNone := limit == b.size || limit == 0; allOrNone && b.attribute == "" { // requires no unit
		return verdictOf(limit != 0)
	}
	position, v := b.position(e)
	if v != match.Matched {
		return v
	}
	return verdictOf(position < limit)
}

// position returns a number below b.size. The verdict is Missed if the request has nothing to
// hash, and WrongType if the attribute cannot be hashed.
func (b *bucketing) position(e *evaluation) (position uint32, v match.Verdict) {
	if b.attribute == "" {
		if e.canBucket() && b.unleash {
			return b.positionOf(e.req.Unit)
		}
		return e.unit.Bucket(b.salt) * b.size / bucket.Buckets, verdictOf(e.req.Unit != "")
	}
	a := find(e.req.Attributes, b.attribute)
	if a == nil {
		return 0, match.Missed
	}
	n, integer := a.number, a.kind == attributeInt
	if a.kind == attributeFloat {
		n, integer = exactInt(a.real)
	}
	if v = match.WrongType; integer {
		var digits [20]byte
		position, v = b.positionOf(string(strconv.AppendInt(digits[:0], n, 10)))
	} else if a.kind == attributeString || a.kind == attributeBigInt {
		position, v = b.positionOf(a.text)
	}
	if v == match.WrongType {
		e.typeError(b.attribute)
	}
	return position, v
}

func (b *bucketing) positionOf(id string) (uint32, match.Verdict) {
	unit, err := bucket.Parse(id)
	if err != nil {
		return 0, match.WrongType
	}
	if !b.unleash {
		return unit.Bucket(b.salt) * b.size / bucket.Buckets, verdictOf(id != "")
	}
	var buffer [maxSalt + 1 + bucket.MaxUnit]byte
	return hash.Murmur3(b.seed, append(append(append(buffer[:0], b.salt...), ':'), id...)) % b.size, verdictOf(id != "")
}
