package residencyreport

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/sdk/attest"
)

// A Collector makes a report from the rows of the chains. It needs every change of the rules from the
// start of the period up to the index.
type Collector struct {
	index *attestindex.Index
	asked Span // a zero start is the default period

	// knownMS is the time before which entries are unavailable, so that not even the rules are known.
	knownMS int64
	// retainedMS is the time from which no entry that the report needs has expired.
	retainedMS int64

	mu     sync.Mutex
	chains map[string]*chainSums
}

// NewCollector uses the period, the rules and the open gaps of an index, and not its chains.
func NewCollector(x *attestindex.Index) *Collector {
	c := &Collector{index: x, asked: Span{FromMS: x.Asked.FromUnix * 1000, ToMS: x.IssuedMS}, chains: map[string]*chainSums{}}
	if x.Asked.ToUnix != 0 {
		c.asked.ToMS = min(c.asked.ToMS, x.Asked.ToUnix*1000+999)
	}
	for _, g := range x.OpenGaps {
		c.chain(attest.HostChain).addGap(g, g.Reason != residency.Exposed || g.ToMS >= x.IssuedMS)
	}
	return c
}

// Rows returns the receiver of a chain's rows. Those of different chains may be used concurrently.
func (c *Collector) Rows(chain string) residency.Rows { return c.chain(chain) }

func (c *Collector) chain(name string) *chainSums {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.chains[name] == nil {
		c.chains[name] = newChainSums(name, c.asked)
	}
	return c.chains[name]
}

// unavailable notes that a chain lacks its entries before firstMS, or all of them if that is 0.
func (c *Collector) unavailable(chain string, firstMS int64, expired bool) {
	if chain == attest.PoolChain { // it has neither calls nor rules
		return
	}
	firstMS = cmp.Or(firstMS, c.index.IssuedMS)
	if chain == attest.HostChain || chain == attest.TotalsChain {
		c.knownMS = max(c.knownMS, firstMS)
	}
	gap := Gap{Reason: residency.Unavailable, Service: chain, Risk: residency.MayCross}
	gap.Span = Span{FromMS: c.asked.FromMS, ToMS: max(c.asked.FromMS, firstMS-1)}
	if expired {
		c.retainedMS = max(c.retainedMS, firstMS)
	} else { // the default period begins after expired entries, but must not hide lost ones
		gap.ToMS = max(gap.ToMS, firstMS)
	}
	c.chain(chain).gaps[gap] = &gap
}

// maxLead is how far the client's clock may be ahead of the store's.
const maxLead = 5 * time.Second

// Report concludes. boundary, unless it is empty, limits the conclusion to that boundary, and must
// have existed in the period. An error is an [attest.Fault].
func (c *Collector) Report(boundary string) (*Report, error) {
	x := c.index
	if c.asked.FromMS > x.IssuedMS+maxLead.Milliseconds() { // a mistyped start must not pass as a quiet period
		return nil, &attest.Fault{Cause: fmt.Sprintf("the period begins on %s, but the records were fetched on %s; correct --from", Time(c.asked.FromMS), Time(x.IssuedMS))}
	}
	r := &Report{
		TrustDomain: x.TrustDomain, KeyID: x.KeyID, IssuedMS: x.IssuedMS, Boundary: boundary,
		FromMS: c.asked.FromMS, ToMS: max(c.asked.FromMS, c.asked.ToMS), defaultStart: c.asked.FromMS == 0,
		Flows: []Flow{}, Gaps: []Gap{}, Chains: []Chain{},
	}
	changes := c.chain(attest.HostChain).changes
	slices.SortStableFunc(changes, func(a, b Change) int { return cmp.Compare(a.Seq, b.Seq) })
	if r.defaultStart {
		r.FromMS = min(max(c.defaultStart(changes, boundary), c.retainedMS), r.ToMS)
	}
	for _, s := range c.chains {
		r.addSums(s)
	}
	slices.SortFunc(r.Flows, compareFlows)
	r.addRules(x, changes, max(r.FromMS, c.knownMS))
	r.placeExposures()
	slices.SortFunc(r.Gaps, compareGaps)
	r.Gaps = withoutCovered(r.Gaps)
	if boundary != "" && len(r.subjects()) == 0 {
		return nil, r.unknownBoundary()
	}
	r.conclude()
	return r, nil
}

// defaultStart returns when the boundary, or the first of all, began, as far as entries are available.
// Without a boundary, or if the log has lost its creation, it is the time of the oldest row.
func (c *Collector) defaultStart(changes []Change, boundary string) int64 {
	whole := &Report{FromMS: max(c.knownMS, 1), ToMS: c.asked.ToMS, Boundary: boundary}
	start := int64(math.MaxInt64)
	for name, spans := range whole.history(c.index, changes, whole.FromMS).existed {
		if whole.concerns(name) {
			start = min(start, spans[len(spans)-1].FromMS)
		}
	}
	wasRestored := slices.ContainsFunc(changes, func(c Change) bool { return c.restored && c.TimeMS == start })
	creationIsLost := start == 1 || wasRestored
	if start != math.MaxInt64 && !creationIsLost {
		return start
	}
	oldest := c.asked.ToMS
	for _, s := range c.chains {
		oldest = min(oldest, cmp.Or(s.oldestMS, oldest))
		for _, g := range s.gaps {
			if g.Reason == residency.Restored { // its start may be the beginning of time
				oldest = min(oldest, g.ToMS)
			}
		}
	}
	return max(oldest, c.knownMS)
}

// addSums leaves out what ended before the default period, except for crossings.
func (r *Report) addSums(s *chainSums) {
	for _, f := range s.flows {
		if f.ToMS >= r.FromMS || f.Result == residency.Crossing {
			flow := *f
			flow.Count = max(flow.Count, flow.Open)
			r.Flows = append(r.Flows, flow)
		}
	}
	for _, g := range s.gaps {
		if g.ToMS >= r.FromMS {
			gap := *g
			gap.Span = Span{FromMS: max(g.FromMS, r.FromMS), ToMS: min(g.ToMS, r.ToMS)}
			r.Gaps = append(r.Gaps, gap)
		}
	}
}
