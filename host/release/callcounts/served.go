package callcounts

import (
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The numbers of endpoints only predict where calls go. Sticky sessions stay in the region where a
// variant began, and strategies favor near or fast endpoints. So the host counts where they were served.
const (
	// predictedCalls is the weight of the prediction, as a number of calls.
	predictedCalls = 20
	// Above maxServedCalls, a caller's counts are scaled down, so that they follow a change.
	maxServedCalls = 2000
	// maxServedCallers bounds the record, because callers declare their regions. Further ones keep the prediction.
	maxServedCallers = 256
)

func servedKey(service string) string { return "served/" + service }

// countServed adds a batch to the stored counts, and makes them available to the placement.
func (b *Batch) countServed(tx store.Tx) error {
	p := b.placement
	if !p.hasChoice() {
		return nil
	}
	p.served = &statev1.ServedCalls{}
	if err := records.LoadOptional(tx, servedKey(b.Service), p.served); err != nil {
		return err
	}
	if hash := p.hash(); p.served.Placement != hash {
		p.served = &statev1.ServedCalls{Placement: hash}
	}
	for _, call := range b.Calls {
		region, located := p.Endpoints[call.GetEndpointId()]
		if located && !call.GetSample().GetUncounted() {
			p.addServed(p.Callers[call], call.GetVariant(), region, float64(countOf(call)))
		}
	}
	return store.Save(tx, servedKey(b.Service), p.served)
}

// hasChoice reports whether several variants run, and in several regions.
func (p *Placement) hasChoice() bool {
	if p == nil {
		return false
	}
	variants, regions := map[string]bool{}, map[string]bool{}
	for _, c := range p.Cells {
		if c.Live > 0 {
			variants[c.Variant] = true
			regions[c.Region] = true
		}
	}
	return len(variants) > 1 && len(regions) > 1
}

func (p *Placement) hash() (sum uint32) {
	for _, c := range p.Cells {
		sum += classify.Hash(fmt.Sprintln(c.Variant, c.Region, c.Live))
	}
	return sum
}

// servedIn returns the calls of a caller to a variant by region, or nil if none were counted.
func (p *Placement) servedIn(caller Caller, variant string) map[string]float64 {
	at := slices.IndexFunc(p.served.GetCallers(), func(c *statev1.CallerRegions) bool {
		samePlace := c.CallerRegion == caller.Region && c.CallerBoundary == caller.Boundary
		return samePlace && c.PrefersLocal == caller.PrefersLocal && c.Variant == variant
	})
	if at < 0 {
		return nil
	}
	return p.served.Callers[at].Calls
}

func (p *Placement) addServed(caller Caller, variant, region string, n float64) {
	calls := p.servedIn(caller, variant)
	if calls == nil {
		if len(p.served.Callers) >= maxServedCallers {
			return
		}
		calls = map[string]float64{}
		p.served.Callers = append(p.served.Callers, &statev1.CallerRegions{
			CallerRegion: caller.Region, CallerBoundary: caller.Boundary, PrefersLocal: caller.PrefersLocal, Variant: variant, Calls: calls,
		})
	}
	calls[region] += n
	scaleDown(calls, maxServedCalls)
}

// scaleDown reduces the values in proportion, until their sum is at most limit.
func scaleDown(values map[string]float64, limit float64) {
	total := 0.0
	for _, n := range values {
		total += n
	}
	if total <= limit {
		return
	}
	for key := range values {
		values[key] *= limit / total
	}
}
