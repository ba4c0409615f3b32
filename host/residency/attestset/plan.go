package attestset

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/sdk/attest"
)

// fullPrefix begins the nonce of a set that has every entry. The index's signature covers it, so a
// full set from which a chain was removed is not mistaken for an ordinary one.
const fullPrefix = "full-"

// A plan derives the reports that a set must have from its index and its totals. Fetch and Verify
// follow the same plan.
type plan struct {
	chains []*chainPlan // in the order of the index, and then totals
	byName map[string]*chainPlan
	totals *chainPlan // nil if the host has none

	reader totalReader
}

func newPlan(x *attestindex.Index) *plan {
	p := &plan{byName: make(map[string]*chainPlan, len(x.Chains))}
	chains := slices.Clone(x.Chains)
	if x.Totals != nil {
		chains = append(chains, *x.Totals)
	}
	for _, listed := range chains {
		c := &chainPlan{Chain: listed, asked: x.Asked, full: strings.HasPrefix(x.Nonce, fullPrefix)}
		if c.Name == attest.HostChain || c.Name == attest.TotalsChain {
			// The rules of the period follow from those of the index and the changes since, and a
			// later total can have late rows.
			c.asked.ToUnix = 0
		}
		p.chains = append(p.chains, c)
		p.byName[c.Name] = c
	}
	p.totals = p.byName[attest.TotalsChain]
	return p
}

// addTotals reads the next report of @totals, and calls fn with each total that it completes.
func (p *plan) addTotals(r *attest.Report, fn func(*chainPlan, *total)) error {
	for i, line := range r.Entries {
		seq := r.FirstSeq + uint64(i)
		if seq > p.totals.Seq {
			break
		}
		t, err := p.reader.read(seq, line)
		if err != nil {
			return &attest.Fault{Chain: r.Service, Seq: seq, Cause: err.Error()}
		}
		if t == nil {
			continue
		}
		c := p.byName[t.Chain]
		if c == nil || t.LastSeq > c.SummedSeq {
			continue // the host wrote it while it made the index, so the set has those minutes
		}
		if cause := c.add(t); cause != "" {
			return &attest.Fault{Chain: r.Service, Seq: seq, Cause: cause}
		}
		fn(c, t)
	}
	return nil
}

// A chainPlan is the plan for one chain.
type chainPlan struct {
	attestindex.Chain
	asked attestindex.Asked
	full  bool

	// The last entry that the totals so far cover.
	summed     uint64
	summedHash string
	summedMS   int64

	edges []part
}

// add returns why t cannot be the chain's next total, or "".
func (c *chainPlan) add(t *total) string {
	switch {
	case t.FirstSeq <= c.summed:
		return fmt.Sprintf("sums %s from entry %d, but the previous total ended at entry %d", c.Name, t.FirstSeq, c.summed)
	case t.LastSeq == c.Seq && t.LastHash != c.Hash:
		return fmt.Sprintf("has another hash for entry %d of %s than the index: history was rewritten", t.LastSeq, c.Name)
	}
	if t.straddles(c.asked) {
		edge := c.next(t.FirstSeq, t.LastSeq)
		edge.through, edge.total = t.LastSeq, t
		edge.known = attest.Head{Seq: t.LastSeq, Hash: t.LastHash}
		c.edges = append(c.edges, edge)
	}
	c.summed, c.summedHash, c.summedMS = t.LastSeq, t.LastHash, t.LastMS
	return ""
}

// A part is one directory of consecutive reports.
type part struct {
	folder string
	// asked is the first request. It selects by time, because a report does not show from_seq, and
	// an empty one could then have skipped anything.
	asked       attestindex.Asked
	whole       bool        // it has all of the period
	first, last uint64      // the entries that it stands for; it can have others, and lacks those outside the period
	through     uint64      // its reports may stop at this entry; 0 = only at the end of the request
	known       attest.Head // a hash that a total gives
	total       *total      // that it replaces, or nil
}

// needsWhole reports whether the set must have [chainPlan.whole].
func (c *chainPlan) needsWhole() bool {
	lacksTotals := c.SummedSeq == 0 && c.BeforeSeq < c.Seq
	return c.full || c.Name == attest.TotalsChain || lacksTotals
}

func (c *chainPlan) whole() part {
	return part{folder: path.Join(ChainsDir, c.Name), asked: c.since(0), whole: true, first: 1, last: c.Seq}
}

// minutes returns the parts that the totals do not stand for, once all of those were added.
func (c *chainPlan) minutes() []part {
	if c.SummedSeq == 0 || max(c.SummedSeq, c.BeforeSeq) >= c.Seq {
		return c.edges
	}
	tail := c.next(c.SummedSeq+1, c.Seq)
	tail.known = attest.Head{Seq: c.summed, Hash: c.summedHash}
	return append(slices.Clip(c.edges), tail)
}

// next returns a part that follows the totals so far.
func (c *chainPlan) next(first, last uint64) part {
	return part{
		folder: path.Join(MinutesDir, c.Name, strconv.FormatUint(first, 10)),
		asked:  c.since(c.summedMS / 1000), first: first, last: last,
	}
}

// since returns the request for the period's entries that were written from a time on.
func (c *chainPlan) since(unix int64) attestindex.Asked {
	asked := c.asked
	asked.FromUnix = max(asked.FromUnix, unix)
	if asked.ToUnix != 0 {
		// An entry that was written after the period, and concerns it, also covers its last second.
		// A start of 0 would allow from_seq.
		asked.FromUnix = max(min(asked.FromUnix, asked.ToUnix), 1)
	}
	return asked
}

// endsPeriod reports whether the last report of a part shows that no later entry concerns the period.
func (p part) endsPeriod(last *attest.Report) bool {
	endsWithin := len(last.Entries) > 0 && last.LastSeq <= p.last
	return p.asked.ToUnix != 0 && last.NextSeq == 0 && endsWithin
}

// checkHead compares a report with the head in the index.
func (c *chainPlan) checkHead(r *attest.Report) error {
	var cause string
	switch hash := hashAt(r, c.Seq); {
	case r.Head.Seq < c.Seq:
		cause = fmt.Sprintf("the chain ends at entry %d, but at entry %d in the index: the report is older than the index, or the log was truncated", r.Head.Seq, c.Seq)
	case hash != "" && hash != c.Hash:
		cause = fmt.Sprintf("entry %d has the hash %s, but %.80s in the index: history was rewritten", c.Seq, hash, c.Hash)
	default:
		return nil
	}
	return &attest.Fault{Chain: r.Service, Cause: cause}
}

// hashAt returns the hash of an entry, or "" if the report does not show it.
func hashAt(r *attest.Report, seq uint64) string {
	switch {
	case seq == r.Head.Seq:
		return r.Head.Hash
	case seq+1 == r.FirstSeq:
		return r.FirstPrev
	case seq < r.FirstSeq || seq-r.FirstSeq >= uint64(len(r.Entries)):
		return ""
	}
	sum := sha256.Sum256(r.Entries[seq-r.FirstSeq])
	return hex.EncodeToString(sum[:])
}
