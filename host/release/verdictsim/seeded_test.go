//go:build seeded

// The proxies choose the variant of a call without a unit with math/rand/v2, which has no seed. To
// compare two builds on the same choices, this file replaces that package's source. Go's linker
// allows it only with -ldflags=-checklinkname=0, which is why it has a build tag.

package verdictsim

import (
	"math/rand/v2"
	"sync"
	"testing"
	"time"
	_ "unsafe" // for go:linkname
)

//go:linkname globalRand math/rand/v2.globalRand
var globalRand *rand.Rand

func init() {
	seedGlobalRandom = func(t *testing.T, seed uint64) {
		original := globalRand
		t.Cleanup(func() { globalRand = original })
		globalRand = rand.New(&clockSource{seed: seed})
	}
}

// clockSource starts a new sequence at each instant of virtual time. A build that needs one more
// random number therefore still routes the later calls alike.
type clockSource struct {
	seed uint64

	mu      sync.Mutex
	instant int64
	pcg     rand.PCG
}

func (s *clockSource) Uint64() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := time.Now().UnixNano(); now != s.instant {
		s.instant = now
		s.pcg.Seed(s.seed, uint64(now))
	}
	return s.pcg.Uint64()
}
