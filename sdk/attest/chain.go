package attest

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"runtime"
	"strings"
	"sync"
)

// Format is the value of an audit entry's first field, which identifies its format.
const Format = "dona-audit-v1"

// Chains that belong to no service.
const (
	HostChain   = "@host"   // plugins, identities, the clock
	PoolChain   = "@pool"   // the egress plane
	TotalsChain = "@totals" // daily totals of what the other chains record about boundaries
)

// Genesis returns the hash that a chain's first entry links to. It covers the trust domain, so
// that one domain's entries cannot be presented as another's.
func Genesis(trustDomain, chain string) [32]byte {
	return sha256.Sum256([]byte(Format + "|" + trustDomain + "|" + chain))
}

// A Chain verifies the entries of one audit chain in order. Copies advance independently. It is
// not safe for concurrent use.
type Chain struct {
	name string
	seq  uint64
	hash [32]byte
}

// NewChain returns a Chain that expects entry 1.
func NewChain(trustDomain, chain string) *Chain {
	return &Chain{name: chain, hash: Genesis(trustDomain, chain)}
}

// ChainAfter returns a Chain that expects the entry after seq, which has the given hash.
func ChainAfter(chain string, seq uint64, hash [32]byte) *Chain {
	return &Chain{name: chain, seq: seq, hash: hash}
}

// Seq returns the sequence number of the last verified entry.
func (c *Chain) Seq() uint64 { return c.seq }

// Hash returns the hash of the last verified entry, or the genesis hash before entry 1.
func (c *Chain) Hash() [32]byte { return c.hash }

// Add verifies that raw is the next entry: well-formed, in this chain, numbered Seq()+1 and
// linked to Hash(). Otherwise it returns a [*Fault] and does not advance.
func (c *Chain) Add(raw []byte) error {
	_, err := c.add(raw)
	return err
}

// AddAll is like [Chain.Add] for many lines, which it parses in parallel. It stops at the first
// invalid line and returns the number of lines before it.
func (c *Chain) AddAll(lines [][]byte) (good int, err error) {
	return c.addAll(lines, func(int, *line) error { return nil })
}

// linesAtOnce is how many lines are taken apart before they are linked.
const linesAtOnce = 2048

// addAll calls each with every line that was added, in their order; its error ends it.
func (c *Chain) addAll(lines [][]byte, each func(i int, l *line) error) (good int, err error) {
	workers := runtime.GOMAXPROCS(0)
	parts := make([]part, min(len(lines), linesAtOnce))
	for begin := 0; begin < len(lines); begin += linesAtOnce {
		some := lines[begin:min(begin+linesAtOnce, len(lines))]
		share := (len(some) + workers - 1) / workers
		if share < 64 {
			share = len(some) // not worth a goroutine
		}
		var wg sync.WaitGroup
		for from := share; from < len(some); from += share {
			wg.Go(func() { takeApart(some[from:min(from+share, len(some))], parts[from:]) })
		}
		takeApart(some[:share], parts)
		wg.Wait()
		for i := range some {
			if err := c.link(&parts[i]); err != nil {
				return begin + i, err
			}
			if err := each(begin+i, &parts[i].line); err != nil {
				return begin + i + 1, err
			}
		}
	}
	return len(lines), nil
}

// part is a line by itself: what it says and what it hashes to.
type part struct {
	line
	err  error
	hash [32]byte
}

func takeApart(lines [][]byte, parts []part) {
	for i, raw := range lines {
		parts[i].line, parts[i].err = parseLine(raw)
		parts[i].hash = sha256.Sum256(raw)
	}
}

func (c *Chain) add(raw []byte) (line, error) {
	var p [1]part
	takeApart([][]byte{raw}, p[:])
	return p[0].line, c.link(&p[0])
}

// link checks that a line is the next one of the chain, and goes on to it.
func (c *Chain) link(p *part) error {
	bad := func(unlinked bool, format string, args ...any) error {
		return &Fault{Chain: c.name, Seq: c.seq + 1, Cause: fmt.Sprintf(format, args...), unlinked: unlinked}
	}
	if p.err != nil {
		return bad(false, "%v", p.err)
	}
	var hex [64]byte
	switch {
	case string(p.service) != c.name:
		return bad(false, "belongs to the chain %.64q", p.service)
	case p.seq != c.seq+1:
		return bad(false, "has the wrong sequence number %d", p.seq)
	case !bytes.Equal(p.prev, appendHex(&hex, &c.hash)):
		return bad(true, "does not link to the previous entry: its prev is %s, but the hash of entry %d is %x", p.prev, c.seq, c.hash)
	}
	c.seq, c.hash = p.seq, p.hash
	return nil
}

// An Entry holds the header fields of an audit entry.
type Entry struct {
	Seq    uint64
	TimeMS int64  // Unix time in milliseconds
	Kind   string // such as "flag.set"
	Actor  string
	Prev   [32]byte // hash of the previous entry
}

// ParseEntry decodes one line. It returns an error unless the line is a well-formed entry.
func ParseEntry(raw []byte) (Entry, error) {
	l, err := parseLine(raw)
	if err != nil {
		return Entry{}, err
	}
	return Entry{l.seq, l.timeMS, l.plain(l.kind), l.plain(l.actor), [32]byte(must(hex.DecodeString(string(l.prev))))}, nil
}

// A Fault is the first verification failure that was found.
type Fault struct {
	Page  string // name of the report or segment file; may be empty
	Chain string // empty if unknown
	Seq   uint64 // sequence number of the invalid entry; 0 if no single entry is at fault
	Cause string

	unlinked bool // the entry and the one before it do not fit; either may be wrong
}

// Error returns the location and the cause.
func (f *Fault) Error() string {
	var b strings.Builder
	if f.Page != "" {
		b.WriteString(f.Page + ": ")
	}
	if f.Chain != "" {
		b.WriteString("chain " + f.Chain + ": ")
	}
	if f.Seq != 0 {
		fmt.Fprintf(&b, "entry %d ", f.Seq)
	}
	b.WriteString(f.Cause)
	return b.String()
}

// unescape decodes what is between the quotes of a JSON string.
func unescape(text []byte) string {
	var s string
	if json.Unmarshal(append(append([]byte{'"'}, text...), '"'), &s) != nil {
		return string(text) // cannot be: it was checked
	}
	return s
}
