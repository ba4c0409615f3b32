package outlier

import (
	"cmp"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

// remember is how long failures that are not confirmed are kept.
const remember = 5 * time.Minute

// Kind separates traffic that can fail independently: some proxies accept CONNECT and
// drop plain requests.
type Kind int

// The kinds of traffic.
const (
	Plain Kind = iota
	Tunnel
)

// Cause is what one failure, taken alone, shows.
type Cause int

// The causes of a failure.
const (
	Unknown   Cause = iota // the proxy or the target
	Proxy                  // the target was not involved
	Ban                    // one of the routing's ban statuses
	Unrelated              // the gateway, or a pooled connection that had closed
)

// Failure is one failed attempt.
type Failure struct {
	worker.Outcome
	Cause   Cause
	Target  target.Target // with pinned resolution, the address
	Version uint32        // of the credential

	lost bool // no retry saved the request
}

// Result is all attempts of one request.
type Result struct {
	Routing  *worker.Routing
	Kind     Kind
	Trial    Trial
	Advice   *Advice
	Failures []Failure
	Site     target.Target // as the client named it
	Method   string        // of the request
	Page     uint64        // a hash of the method and path; 0 for a tunnel

	// Of the successful attempt, if any:
	ProxyID string
	Version uint32
	Target  target.Target
	Latency time.Duration
	Proof   bool // it carried data: not an error status or an unused tunnel
}

// Record evaluates a finished request. It returns the failures to report, each with a
// verdict, and whether the successful attempt ended an ejection.
func (d *Detector) Record(res *Result) (failures []worker.Outcome, restored bool) {
	if len(res.Failures) == 0 && !d.tracking.Load() && (!res.Proof || d.Proven(res.ProxyID, res.Kind)) {
		return nil, false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.config.Now()
	t := &d.entry(res.Routing).traffic[res.Kind]
	if res.Advice.charged {
		t.debt -= failureCost
		res.Advice.charged = false
	}
	for _, f := range res.Failures {
		f.Verdict, f.lost = controlplanev1.Outcome_VERDICT_INCONCLUSIVE, res.ProxyID == ""
		f.SiteBan = f.Cause == Ban && d.config.BanBySite
		confirmed := f.Cause == Proxy || res.ProxyID != "" && res.Target == f.Target
		switch {
		case f.Cause == Unrelated:
		case !confirmed && res.followsTarget(&f):
			// None is blamed. But if the target has just worked, the next retries must not
			// prefer the same proxies.
			if (t.debt > 0 || res.Advice.debt > 0) && f.Target == t.reached {
				d.disprove(res, &f, res.Kind, now)
			}
		case f.key() == res.Trial.key:
			if f.lost {
				d.postponeTrials(res.Routing, f.key(), failureCost+lossCost)
			}
			d.exclude(res.Routing, &f, res.Kind, now)
		case confirmed:
			d.strike(res, &f, res.Kind, 1, now)
		default:
			if t.debt > waryDebt/2 && !d.Proven(f.ProxyID, res.Kind) {
				t.debt = min(t.debt+lossCost, 2*maxDebt) // the next request must not wait for a confirmation
			}
			d.suspect(res, f, now)
		}
		failures = append(failures, f.Outcome)
	}
	if res.ProxyID != "" {
		d.successes++
		t.retried = t.retried || len(res.Failures) > 0 && res.Advice.Selective()
		if r := d.records[key{proxyID: res.ProxyID}]; r != nil && res.refutes(r) {
			r.streak[res.Kind] = 0
		}
		if res.Proof {
			d.prove(res)
		}
		failures = append(failures, d.confirm(res, now)...)
	} else if len(res.Failures) > 1 {
		t.reached = target.Target{}
	}
	d.steer(res, now)
	restored = d.endTrial(res, now)
	d.prune(now)
	d.tracking.Store(len(d.records)+len(d.unconfirmed)+len(d.detours)+len(res.Failures) > 0)
	return failures, restored
}

func (f *Failure) key() key {
	switch {
	case f.SiteBan:
		return key{f.ProxyID, f.Routing, f.TargetHost}
	case f.Cause == Ban:
		return key{proxyID: f.ProxyID, routing: f.Routing}
	}
	return key{proxyID: f.ProxyID}
}

// refutes reports whether the success got further than the proxy's last failure.
func (res *Result) refutes(r *record) bool { return res.Proof || !r.inTunnel }

// followsTarget reports whether the request failed in the same way through another proxy.
func (res *Result) followsTarget(f *Failure) bool {
	for _, other := range res.Failures {
		if other.ProxyID != f.ProxyID && other.Cause == f.Cause && other.Target == f.Target {
			return true
		}
	}
	return false
}

func (d *Detector) record(f *Failure, now time.Time) *record {
	r := d.records[f.key()]
	if r == nil {
		r = &record{}
		d.records[f.key()] = r
	}
	r.version, r.updated, r.inTunnel = f.Version, now, f.Stage == controlplanev1.Outcome_STAGE_TUNNEL
	return r
}

// strike counts failures against a proxy and sets the verdict.
func (d *Detector) strike(res *Result, f *Failure, kind Kind, count int, now time.Time) {
	r := d.record(f, now)
	if f.Cause == Ban {
		if !r.out {
			d.exclude(res.Routing, f, kind, now)
		}
		return
	}
	f.Verdict = controlplanev1.Outcome_VERDICT_PROXY
	if r.out {
		return
	}
	limit := 3
	if d.disprove(res, f, kind, now) {
		limit = 1
	}
	if r.streak[kind] == 0 {
		r.successes = d.successes
	}
	r.streak[kind] += count
	// If nothing succeeds, the gateway's own network may be down.
	if r.streak[kind] < cmp.Or(d.config.Failures, limit) || res.ProxyID == "" && d.successes == r.successes {
		return
	}
	rot := d.rotation(res.Routing)
	if n := rot.ejected + 1; n < rot.members && float64(100*n) <= d.config.MaxPercent*float64(rot.members) {
		d.exclude(res.Routing, f, kind, now)
	}
}

// exclude starts or extends an ejection or ban and sets the verdict.
func (d *Detector) exclude(routing *worker.Routing, f *Failure, kind Kind, now time.Time) {
	r := d.record(f, now)
	r.backoff = min(max(2*r.backoff, d.config.Duration), d.config.MaxDuration)
	f.Verdict, f.EjectedFor = controlplanev1.Outcome_VERDICT_EJECTED, r.backoff
	if f.Cause == Ban {
		f.Verdict, f.EjectedFor = controlplanev1.Outcome_VERDICT_BANNED, cmp.Or(routing.BanDuration, r.backoff)
	}
	r.kind, r.until = kind, now.Add(f.EjectedFor)
	d.setOut(f.key(), r, true)
}

// endTrial restores a proxy that passed its trial, or reschedules an inconclusive one.
func (d *Detector) endTrial(res *Result, now time.Time) (restored bool) {
	r := d.records[res.Trial.key]
	if r == nil || !r.onTrial {
		return false
	}
	passed := res.ProxyID == res.Trial.ProxyID() && res.refutes(r)
	r.updated, r.until = now, now.Add(d.config.Duration)
	d.setOut(res.Trial.key, r, !passed)
	if passed {
		d.postponeTrials(res.Routing, res.Trial.key, 0)
	}
	return passed && res.Trial.key.routing == ""
}

// prune forgets old failures, and with them the backoff of proxies that stayed healthy.
func (d *Detector) prune(now time.Time) {
	if now.Sub(d.pruned) < confirmWithin {
		return
	}
	d.pruned = now
	old := func(at time.Time) bool { return now.Sub(at) > remember }
	for at := range d.unconfirmed {
		d.dismiss(at, func(s *suspect) bool { return old(s.at) })
	}
	for at, detour := range d.detours {
		if old(detour.updated) {
			d.dropDetour(at)
		}
	}
	for k, r := range d.records {
		switch {
		case k.site != "" && now.Sub(r.until) > d.config.MaxDuration: // the site may never be requested again
			d.setOut(k, r, false)
		case !r.out && r.streak == [2]int{} && now.Sub(r.updated) > d.config.MaxDuration:
			delete(d.records, k)
		}
	}
}
