// Package visits tracks which pages and routes work for more than one client. It stores only
// hashes, and its memory is bounded.
package visits

import (
	"hash/maphash"
	"sync"
	"time"
)

const (
	// A table keeps the keys of two generations of this size.
	generationSize = 2048
	// The counts of an entry are halved at maxHistory, so that they follow a change.
	maxHistory = 32
	// reportEvery is the shortest time between two reports of one key.
	reportEvery = 10 * time.Minute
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
func (t *Table) AddPublic(key string) {
	hash := maphash.String(seed, key)
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.get(hash)
	e.shared, e.successes = true, 1
	e.unreported++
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
}

// Works reports whether a key has succeeded for two clients, and usually does.
func (t *Table) Works(key string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.get(maphash.String(seed, key)).works()
}

// Report passes the successes of a key to report, if the key works and is due. If report returns
// false, the key stays due.
func (t *Table) Report(key string, now time.Time, report func(successes uint32) bool) {
	hash := maphash.String(seed, key)
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.get(hash)
	due := now.Sub(time.Unix(e.reported, 0)).Abs() >= reportEvery
	if e.works() && due && report(e.unreported) {
		e.unreported, e.reported = 0, now.Unix()
		t.put(hash, e)
	}
}
