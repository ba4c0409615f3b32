// Package residencyreport sums the verified entries of a whole cluster, concludes whether calls
// left their boundaries, and renders that as one HTML page. The CLI and the console call it.
package residencyreport

import (
	"cmp"
	"context"
	"slices"

	"github.com/dodona-project/dodona/host/residency/attestset"
	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/sdk/attest"
)

// A Report is the JSON output of dona attest verify for a set. Times are Unix milliseconds.
type Report struct {
	Verified    bool   `json:"verified"` // signatures, hashes and completeness, whatever the verdict
	TrustDomain string `json:"trust_domain"`
	KeyID       string `json:"key_id"`
	IssuedMS    int64  `json:"issued_ms"`
	FromMS      int64  `json:"from_ms"`
	ToMS        int64  `json:"to_ms"`

	Boundary    string  `json:"boundary,omitempty"` // that the rest of this group is limited to
	Verdict     Verdict `json:"verdict"`
	Conclusion  string  `json:"conclusion"`
	Totals      Totals  `json:"totals"`
	MayHaveLeft bool    `json:"may_have_left"` // more calls than the totals show
	Complete    bool    `json:"complete"`      // the totals lack no call of the period

	// Counted is the time of the calls in the totals. A row sums up to an interval, so this can exceed the period.
	Counted Span `json:"counted"`

	Boundaries  []Boundary           `json:"boundaries"`
	Regions     []attestindex.Region `json:"regions"` // at the end of the period
	Exceptions  []Exception          `json:"exceptions"`
	Changes     []Change             `json:"changes"`
	Flows       []Flow               `json:"flows"` // the most serious first, then the largest
	Gaps        []Gap                `json:"gaps"`
	NotProvable []string             `json:"not_provable"`
	Chains      []Chain              `json:"chains"`

	Notes         []string `json:"notes,omitempty"` // about the checkpoints; NotProvable has them too
	CheckedTotals int      `json:"checked_totals"`  // that match their minutes, in a set from fetch --full

	// Results has the checkpoint of each chain.
	Results []*attest.Result `json:"-"`

	defaultStart bool // the period begins with the boundaries
	bounded      Span // as Counted, for Totals.Bounded
}

// A Span is a part of the period.
type Span = residency.Span

// A Flow is the sum of the rows of call.flow entries that agree in all but their counts.
type Flow struct {
	Service        string           `json:"service"`
	Caller         string           `json:"caller"`
	CallerRegion   string           `json:"caller_region"`
	CallerSource   residency.Source `json:"caller_source"`
	Boundary       string           `json:"boundary"`
	EndpointRegion string           `json:"endpoint_region"`
	EndpointSource residency.Source `json:"endpoint_source"`
	Result         residency.Result `json:"result"`
	Status         string           `json:"status"`
	Count          uint64           `json:"count"`
	Failed         uint64           `json:"failed"`
	Open           uint64           `json:"open"` // as in [residency.Flow]; Count is at least as high
	Span                            // of the calls

	status *status
}

// A Chain is the part of one audit chain that was verified.
type Chain struct {
	Name     string `json:"name"`
	Deleted  bool   `json:"deleted,omitempty"`
	Reports  int    `json:"reports"`
	FirstSeq uint64 `json:"first_seq"`
	LastSeq  uint64 `json:"last_seq"`
	Entries  uint64 `json:"entries"`
}

// Build verifies a set and reports on it, as [Collector.Report] does. An error is as for
// [attestset.Set.Verify].
func Build(ctx context.Context, set *attestset.Set, o attestset.Options, boundary string) (*Report, error) {
	c := NewCollector(set.Index)
	if !set.Index.TracksCallers {
		c.Rows(attest.HostChain).Gap(residency.Gap{Reason: residency.EarlierRelease, Risk: residency.MayCross, FromMS: 1, ToMS: set.Index.IssuedMS})
	}
	o.Rows = c.Rows
	chains, err := set.Verify(ctx, o)
	if err != nil {
		return nil, err
	}
	for _, chain := range chains {
		if chain.MissingThrough != 0 {
			c.unavailable(chain.Service, chain.FirstMS, chain.Expired)
		}
	}
	r, err := c.Report(boundary)
	if err != nil {
		return nil, err
	}
	deleted := map[string]bool{}
	for _, chain := range set.Index.Chains {
		deleted[chain.Name] = chain.Deleted
	}
	for _, chain := range chains {
		r.CheckedTotals += chain.CheckedTotals
		r.Results = append(r.Results, chain.Result)
		r.Chains = append(r.Chains, Chain{chain.Service, deleted[chain.Service], chain.Pages, chain.FirstSeq, chain.LastSeq, chain.Entries})
	}
	r.Verified = true
	r.Notes = attestset.Notes(chains)
	r.NotProvable = append(r.notProvable(chains, o.Nonce != nil), r.Notes...)
	return r, nil
}

func compareFlows(a, b Flow) int {
	if order := cmp.Or(cmp.Compare(severity(a.status.Tone), severity(b.status.Tone)), cmp.Compare(b.Count, a.Count)); order != 0 {
		return order
	}
	return cmp.Or(cmp.Compare(a.Service, b.Service), slices.Compare(a.route().Values(), b.route().Values()))
}

func (f *Flow) route() residency.Route {
	return residency.Route{
		Caller: f.Caller, CallerRegion: f.CallerRegion, CallerSource: f.CallerSource, Boundary: f.Boundary,
		EndpointRegion: f.EndpointRegion, EndpointSource: f.EndpointSource, Result: f.Result,
	}
}
