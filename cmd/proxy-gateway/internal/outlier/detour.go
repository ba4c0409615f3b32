package outlier

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/dodona-project/dodona/sdk/worker"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

// A request that fails through several proxies blames none, because its page may be broken. But a
// strategy can give the next request the same bad proxies. So later retries take a detour, and
// one that succeeds confirms the failures of its own request. A broken page never does.

const (
	maxDetours    = 4096
	maxDetourSize = 1 << 16 // failed proxies in all detours
	maxMissed     = 4       // pages that a witness may fail
)

// A Detour steers the retries for one target or, without one, for a whole routing. The
// Detector's lock guards it.
type Detour struct {
	updated time.Time
	failed  map[string]bool // proxies whose latest result is an unconfirmed failure
	witness string          // the proxy of the latest success
	missed  []page          // that have failed through the witness since
}

type page struct {
	site target.Target
	hash uint64
}

// Detour returns nil unless requests have recently failed through several proxies. witness, if
// not empty, is a proxy that has reached the site and has not failed this page.
func (d *Detector) Detour(routing *worker.Routing, kind Kind, site target.Target, pageHash uint64) (detour *Detour, witness string) {
	if !d.tracking.Load() {
		return nil, ""
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, at := range detourPlaces(routing, kind, site) {
		switch detour := d.detours[at]; {
		case detour == nil:
		case slices.Contains(detour.missed, page{site, pageHash}):
			return detour, ""
		default:
			return detour, detour.witness
		}
	}
	return nil, ""
}

// Bypasses reports whether the detour leaves out a proxy.
func (d *Detector) Bypasses(detour *Detour, proxyID string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return detour.failed[proxyID]
}

// Reopen readmits a random half of the proxies to a detour that has none left. A fixed order
// could keep in step with the requests for a broken page.
func (d *Detector) Reopen(detour *Detour) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for id := range detour.failed {
		d.setFailed(detour, id, rand.IntN(2) == 0)
	}
}

// Credible reports whether a witness may stand in for a preferred proxy. A broken page can have
// made it unproven.
func (d *Detector) Credible(a *Advice, witness string, kind Kind) bool {
	need := a.need &^ provenMark(kind)
	return d.marksOf(witness)&need == need
}

// detourPlaces lists the site before the routing, which serves crawls that see each site once.
func detourPlaces(routing *worker.Routing, kind Kind, site target.Target) [2]place {
	return [2]place{{routing.Name, kind, site}, {routing: routing.Name, kind: kind}}
}

// steer updates the detours with a finished request.
func (d *Detector) steer(res *Result, now time.Time) {
	lost := res.ProxyID == "" && res.failedThroughSeveral()
	if !lost && (res.ProxyID == "" || len(d.detours) == 0) {
		return
	}
	for _, at := range detourPlaces(res.Routing, res.Kind, res.Site) {
		detour := d.detours[at]
		if detour == nil && !lost {
			continue
		}
		if detour == nil {
			detour = &Detour{failed: map[string]bool{}}
			d.detours[at] = detour
		}
		for _, f := range res.Failures {
			detour.updated = now
			d.setFailed(detour, f.ProxyID, lost)
			if f.ProxyID == detour.witness {
				detour.miss(page{res.Site, res.Page})
			}
		}
		d.setFailed(detour, res.ProxyID, false)
		if res.Proof {
			detour.witness, detour.missed = res.ProxyID, nil
		}
	}
	for at := range d.detours { // in random order
		if len(d.detours) <= maxDetours && d.detourSize <= maxDetourSize {
			break
		}
		d.dropDetour(at)
	}
}

func (res *Result) failedThroughSeveral() bool {
	return slices.ContainsFunc(res.Failures, func(f Failure) bool { return f.ProxyID != res.Failures[0].ProxyID })
}

func (detour *Detour) miss(p page) {
	if !slices.Contains(detour.missed, p) {
		detour.missed = append(detour.missed, p)
	}
	if len(detour.missed) >= maxMissed {
		detour.witness, detour.missed = "", nil
	}
}

func (d *Detector) setFailed(detour *Detour, proxyID string, failed bool) {
	switch {
	case detour.failed[proxyID] == failed:
	case failed:
		detour.failed[proxyID] = true
		d.detourSize++
	default:
		delete(detour.failed, proxyID)
		d.detourSize--
	}
}

func (d *Detector) dropDetour(at place) {
	d.detourSize -= len(d.detours[at].failed)
	d.detours[at].failed = nil
	delete(d.detours, at)
}
