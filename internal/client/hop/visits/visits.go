// Package visits tracks which pages and routes work for more than one client. It stores only
// hashes, and its memory is bounded.
package visits

import (
	"hash/maphash"
	"slices"
	"sync"
	"time"
)

const (
	// A table keeps the keys of two generations of this size.
	generationSize = 2048
	// The counts of an entry are halved at maxHistory, so that they follow a change.
	maxHistory = 32
	// maxAddresses is how many client addresses of a key are counted.
	maxAddresses = 8
	// A key is reported after reportEvery. It is reported sooner when it gains an address, and while
	// its first earlySuccesses double, so that the hosts can rank a new page.
	reportEvery    = 10 * time.Minute
	earlySuccesses = 16
)

var seed = maphash.MakeSeed()

// A Client identifies the sender of a request.
type Client struct{ unit, address uint32 }

// NewClient accepts an empty unit, for a request that brought none.
func NewClient(unit, address string) Client {
	c := Client{address: uint32(maphash.String(seed, address))}
	if unit != "" {
		c.unit = uint32(maphash.String(seed, unit)) | 1
	}
	return c
}

// differs compares addresses unless both have a unit. A client that keeps no cookies is therefore
// not a new one each time.
func (c Client) differs(other Client) bool {
	if c.unit != 0 && other.unit != 0 {
		return c.unit != other.unit
	}
	return c.address != other.address
}

type entry struct {
	first             Client // whose request succeeded
	succeeded, shared bool   // for one client, and for two
	successes, others uint8
	unreported        uint32 // successes
	reported          int64  // Unix seconds

	addresses                       [maxAddresses]uint32 // with a success
	addressCount, reportedAddresses uint8
	reportedSuccesses               uint8 // up to earlySuccesses
}

func (e entry) due(now time.Time) bool {
	doubled := e.reportedSuccesses < earlySuccesses && e.unreported >= uint32(e.reportedSuccesses)
	return doubled || e.addressCount > e.reportedAddresses || now.Sub(time.Unix(e.reported, 0)).Abs() >= reportEvery
}

func (e entry) works() bool { return e.shared && e.successes > e.others }

// A Table is safe for concurrent use. Its zero value is empty.
type Table struct {
	mu                sync.Mutex
	current, previous map[uint64]entry
}

func (t *Table) get(hash uint64) entry {
	if e, found := t.current[hash]; found {
		return e
	}
	return t.previous[hash]
}

func (t *Table) put(hash uint64, e entry) {
	_, found := t.current[hash]
	if t.current == nil || !found && len(t.current) == generationSize {
		t.current, t.previous = map[uint64]entry{}, t.current
	}
	t.current[hash] = e
}

// Add records a response to a client. A failure creates no entry unless it is a redirect, so a
// scanner displaces nothing.
func (t *Table) Add(key string, client Client, success, redirect bool) {
	hash := maphash.String(seed, key)
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.get(hash)
	switch {
	case success:
		e.addSuccess(client)
	case redirect, e != entry{}:
		e.others++
	default:
		return
	}
	if e.successes+e.others >= maxHistory {
		e.successes, e.others = e.successes/2, e.others/2
	}
	t.put(hash, e)
}

// AddPublic records a success of a key that requires no second client.
func (t *Table) AddPublic(key string, client Client) {
	hash := maphash.String(seed, key)
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.get(hash)
	e.addSuccess(client)
	e.shared, e.successes = true, 1
	t.put(hash, e)
}

func (e *entry) addSuccess(client Client) {
	e.shared = e.shared || e.succeeded && client.differs(e.first)
	if !e.succeeded || e.first.unit == 0 { // the same client may have a cookie by now
		e.first = client
	}
	e.succeeded = true
	e.successes++
	e.unreported++
	if e.addressCount < maxAddresses && !slices.Contains(e.addresses[:e.addressCount], client.address) {
		e.addresses[e.addressCount] = client.address
		e.addressCount++
	}
}

// Addresses returns for how many client addresses a key has succeeded, up to a limit.
func (t *Table) Addresses(key string) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return int(t.get(maphash.String(seed, key)).addressCount)
}

// Works reports whether a key has succeeded for two clients, and usually does.
func (t *Table) Works(key string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.get(maphash.String(seed, key)).works()
}

// Report passes the counts of a key to report, if the key works and is due. If report returns
// false, the key stays due.
func (t *Table) Report(key string, now time.Time, report func(successes, addresses uint32) bool) {
	hash := maphash.String(seed, key)
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.get(hash)
	if e.works() && e.due(now) && report(e.unreported, uint32(e.addressCount)) {
		e.reportedSuccesses = uint8(min(uint32(e.reportedSuccesses)+e.unreported, earlySuccesses))
		e.reportedAddresses = e.addressCount
		e.unreported, e.reported = 0, now.Unix()
		t.put(hash, e)
	}
}
