// Package residencyreport sums the verified entries of a whole cluster, concludes whether calls
// left their boundaries, and renders that as one HTML page. Package attestcmd calls it.
package residencyreport

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/dodona-project/dodona/host/audit/attestset"
	"github.com/dodona-project/dodona/internal/attestindex"
	"github.com/dodona-project/dodona/internal/residency"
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

	Boundary   string  `json:"boundary,omitempty"` // that the next three are limited to
	Verdict    Verdict `json:"verdict"`
	Conclusion string  `json:"conclusion"`
	Totals     Totals  `json:"totals"`

	Boundaries  []Boundary           `json:"boundaries"`
	Regions     []attestindex.Region `json:"regions"` // at the end of the period
	Exceptions  []Exception          `json:"exceptions"`
	Changes     []Change             `json:"changes"`
	Flows       []Flow               `json:"flows"` // the most serious first, then the largest
	Gaps        []Gap                `json:"gaps"`
	NotProvable []string             `json:"not_provable"`
	Chains      []Chain              `json:"chains"`

	// Results has the checkpoint of each chain.
	Results []*attest.Result `json:"-"`

	firstCallMS int64 // 0 if there is none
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
	Span                            // in which hosts received them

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

// Build verifies a set and reports on it. boundary, unless it is empty, limits the conclusion to
// that boundary, and must have existed in the period. An error is as for [attestset.Set.Verify].
func Build(ctx context.Context, set *attestset.Set, o attestset.Options, boundary string) (*Report, error) {
	x := set.Index
	period := Span{FromMS: x.Asked.FromUnix * 1000, ToMS: x.IssuedMS}
	if x.Asked.ToUnix != 0 {
		period.ToMS = min(period.ToMS, x.Asked.ToUnix*1000+999)
	}
	sums := map[string]*chainSums{}
	for _, chain := range x.Chains {
		sums[chain.Name] = newChainSums(chain.Name, x.Asked)
	}
	o.Rows = func(chain string) residency.Rows { return sums[chain] }
	chains, err := set.Verify(ctx, o)
	if err != nil {
		return nil, err
	}
	if period.FromMS == 0 {
		period.FromMS = period.ToMS
		for _, chain := range chains {
			period.FromMS = min(period.FromMS, cmp.Or(chain.FirstMS, period.ToMS))
		}
	}
	r := &Report{
		Verified: true, TrustDomain: x.TrustDomain, KeyID: x.KeyID, IssuedMS: x.IssuedMS, Boundary: boundary,
		FromMS: period.FromMS, ToMS: max(period.FromMS, period.ToMS),
		Flows: []Flow{}, Gaps: []Gap{}, Chains: []Chain{},
	}
	var changes []Change
	rulesKnownMS := r.FromMS
	for i, chain := range chains {
		s := sums[chain.Service]
		r.addChain(chain, x.Chains[i].Deleted, s)
		if chain.Service == attest.HostChain {
			changes = s.changes
			if chain.MissingThrough != 0 {
				rulesKnownMS = max(r.FromMS, cmp.Or(chain.FirstMS, x.IssuedMS))
			}
		}
	}
	slices.SortFunc(r.Flows, compareFlows)
	r.addRules(x, changes, rulesKnownMS)
	slices.SortFunc(r.Gaps, compareGaps)
	if boundary != "" && len(r.subjects()) == 0 {
		return nil, r.unknownBoundary()
	}
	r.conclude()
	r.NotProvable = notProvable(chains, o.Nonce != nil)
	return r, nil
}

func (r *Report) addChain(chain attestset.Chain, deleted bool, s *chainSums) {
	r.Results = append(r.Results, chain.Result)
	r.Chains = append(r.Chains, Chain{chain.Service, deleted, chain.Pages, chain.FirstSeq, chain.LastSeq, chain.Entries})
	for _, f := range s.flows {
		r.Flows = append(r.Flows, *f)
		r.firstCallMS = min(cmp.Or(r.firstCallMS, f.FromMS), f.FromMS)
	}
	for g := range maps.Values(s.gaps) {
		r.Gaps = append(r.Gaps, *g)
	}
	// @pool has neither calls nor rules.
	if chain.MissingThrough != 0 && chain.Service != attest.PoolChain {
		until := min(cmp.Or(chain.FirstMS, r.ToMS), r.ToMS)
		r.Gaps = append(r.Gaps, Gap{Reason: gapUnavailable, Service: chain.Service, Span: Span{FromMS: r.FromMS, ToMS: max(r.FromMS, until)}})
	}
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

// add saturates, because clients choose the counts: an overflow must not turn a crossing into none.
func add(sum *uint64, n uint64) { *sum += min(n, ^*sum) }

func notProvable(chains []attestset.Chain, hasNonce bool) []string {
	limits := []string{
		"That every call was reported. Callers count their own calls, and under load they can drop successful ones without saying so. Every total is a minimum.",
		"That no caller was cut off in the last minute before these records were fetched. Dodona takes that long to notice.",
		"Where calls went that had not ended. A call is counted when it ends, so a long-running stream can belong to a later period.",
		"That no caller ran out of contact with Dodona for the whole period. One that lost contact earlier, and never returned, appears in no gap here.",
		"Where other traffic went. Databases, queues, logs, third parties and direct connections do not use Dodona, and are not covered.",
		"Where Dodona's own requests went. Its health probes and its rehearsals of new versions are not counted, and boundaries do not restrict them. Its proxies' previews and probes are not counted either.",
		"That Dodona was not downgraded. While all of its servers run a version without regions, boundaries do not apply, and nothing records that.",
		"That a network is physically where its region's name says. That requires evidence from the provider.",
		"That an address still belonged to the instance that registered it when a call arrived.",
		"That every customer entered through the right region. A boundary applies from the first caller inside it, so a request that arrived elsewhere is not restricted.",
		"Exactly when calls were made. The period selects calls by when they were reported, so those made during an outage can appear later, and totals can include calls from just outside the period.",
		"That the holder of the signing key did not rewrite entries before anyone first verified them.",
	}
	if slices.ContainsFunc(chains, func(c attestset.Chain) bool { return !c.Continued }) {
		limits = append(limits, "That the log continues the one from an earlier audit. For some or all of it, this verification had no saved checkpoint, or could not reach it.")
	}
	if !hasNonce {
		limits = append(limits, "That these records are the latest. That requires the nonce of the request that fetched them.")
	}
	return limits
}
