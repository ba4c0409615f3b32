package report

import (
	"crypto/sha256"
	"sync/atomic"
	"unsafe"

	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// event is one thing to report, as it comes from a request: fixed in size, so that
// noting it allocates nothing. It is two cache lines long, and an outcome needs
// only the first unless it has a route: lines that go from writer to reader are what noting costs.
type event struct {
	turn atomic.Uint64 // whose turn the slot is; see ring

	program  *decide.Program
	view     *decide.View // of a decision; nil for an outcome
	missed   uint64       // of a decision; for an outcome, see setRoute
	text     string       // code of an outcome, id of a decision
	endpoint int32
	flag     int32  // of a decision
	latency  uint32 // of an outcome, microseconds
	reason   uint8  // of a decision; for an outcome, 0 or uncountedCall
	denied   bool   // of a decision; for an outcome, abandoned
	success  bool
	unitLen  int8 // bytes in unit; -1 = unit holds a digest

	unit [maxInlineUnit]byte
}

const (
	maxInlineUnit = 64
	uncountedCall = 1
)

// setUnit keeps a unit without keeping the caller's memory: a short one as it is,
// to be hashed later, a long one hashed at once.
func (e *event) setUnit(text string) {
	if len(text) <= maxInlineUnit {
		e.unitLen = int8(copy(e.unit[:], text))
		return
	}
	var long [1024]byte // the longest unit
	sum := sha256.Sum256(long[:copy(long[:], text)])
	e.unitLen = -1
	copy(e.unit[:], sum[:])
}

// setRoute stores an outcome's route in place of the unit. A route that does not fit is
// appended to the code, and missed is its length.
func (e *event) setRoute(route string) {
	if e.missed, e.unitLen = 0, 0; len(route) > maxInlineUnit {
		e.text, e.missed = e.text+route, uint64(len(route))
	} else if route != "" {
		e.unitLen = int8(copy(e.unit[:], route))
	}
}

// unit is a unit as an event has it, in a form that can be compared.
type unit struct {
	text [maxInlineUnit]byte // zeros after it
	len  int8
}

func (e *event) who() (u unit) {
	u.len = e.unitLen
	n := int(e.unitLen)
	if n < 0 {
		n = sha256.Size
	}
	copy(u.text[:n], e.unit[:])
	return u
}

// ring is a bounded queue for many writers and one reader, without locks. The slot
// of position n has turn n+1 once it is filled. The reader frees slots in batches, so
// that writers do not compete for the cache lines it is reading. A writer that finds
// the ring full drops its event.
type ring struct {
	_     [64]byte
	write atomic.Uint64
	freed atomic.Uint64 // positions below it have been read
	lost  atomic.Uint64 // events that found no room
	_     [40]byte
	read  uint64 // the reader's alone
	_     [120]byte
	slots [ringSize]event
}

// claim returns a slot to fill and its position, or nil when the ring is full.
func (r *ring) claim() (*event, uint64) {
	for {
		at := r.write.Load()
		if at >= r.freed.Load()+ringSize {
			return nil, 0
		}
		if r.write.CompareAndSwap(at, at+1) {
			return &r.slots[at%ringSize], at
		}
	}
}

// next returns the oldest filled slot, or nil. The reader calls release after it.
func (r *ring) next() *event {
	e := &r.slots[r.read&uint64(len(r.slots)-1)]
	if e.turn.Load() != r.read+1 {
		return nil
	}
	return e
}

func (r *ring) release(e *event) {
	e.program, e.view, e.text = nil, nil, ""
	if r.read++; r.read%freeEvery == 0 {
		r.freed.Store(r.read)
	}
}

// ringsEmpty reports whether every claimed slot has been read. The caller holds r.mu.
func (r *Reporter) ringsEmpty() bool {
	for _, q := range r.rings {
		if q.read != q.write.Load() {
			return false
		}
	}
	return true
}

// Writers spread over several rings, so that two rarely meet.
const (
	ringBits  = 2
	rings     = 1 << ringBits
	ringSize  = 2048
	freeEvery = 128
)

// claim returns a slot to fill and its position, or nil when there is no room. A
// goroutine keeps to one ring, which its stack's address chooses: lines that were last
// written by another core are what noting costs. When that ring is full it tries
// another one, so that a single goroutine has more than one ring.
// If both are full, it adds loss to the count of lost events.
func (r *Reporter) claim(loss uint64) (*event, uint64) {
	var here byte
	i := uint64(uintptr(unsafe.Pointer(&here))>>11) * 0x9e3779b97f4a7c15 >> (64 - ringBits)
	if e, at := r.rings[i].claim(); e != nil {
		return e, at
	}
	q := r.rings[i^1]
	e, at := q.claim()
	if e == nil {
		q.lost.Add(loss)
	}
	return e, at
}
