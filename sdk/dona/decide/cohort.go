package decide

import (
	"strconv"

	"github.com/dodona-project/dodona/sdk/dona/bucket"
	"github.com/dodona-project/dodona/sdk/dona/internal/hash"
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

// includes reports whether a request is in the cohort of the positions below limit.
func (b *bucketing) includes(e *evaluation, limit uint32) bool {
	if limit == b.size && b.attribute == "" { // 100% requires no unit
		return true
	}
	position, ok := b.position(e)
	return ok && position < limit
}

// position returns a number below b.size. ok is false if the request has nothing to hash.
func (b *bucketing) position(e *evaluation) (position uint32, ok bool) {
	if b.attribute == "" {
		if b.unleash {
			return b.positionOf(e.req.Unit)
		}
		return e.unit.Bucket(b.salt) * b.size / bucket.Buckets, e.req.Unit != ""
	}
	a := find(e.req.Attributes, b.attribute)
	if a == nil {
		return 0, false
	}
	n, integer := a.number, a.kind == attributeInt
	switch a.kind {
	case attributeString:
		return b.positionOf(a.text)
	case attributeFloat:
		n, integer = exactInt(a.real)
	}
	if !integer {
		countUp(&e.typeErrors)
		return 0, false
	}
	var digits [20]byte
	return b.positionOf(string(strconv.AppendInt(digits[:0], n, 10)))
}

func (b *bucketing) positionOf(id string) (uint32, bool) {
	unit, err := bucket.Parse(id)
	if err != nil || id == "" {
		return 0, false
	}
	if !b.unleash {
		return unit.Bucket(b.salt) * b.size / bucket.Buckets, true
	}
	var buffer [maxSalt + 1 + bucket.MaxUnit]byte
	return hash.Murmur3(b.seed, append(append(append(buffer[:0], b.salt...), ':'), id...)) % b.size, true
}
