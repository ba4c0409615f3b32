package outlier

import (
	"cmp"
	"maps"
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
	Ban                    // 403, or one of the routing's ban statuses
	Unrelated              // the gateway, a pooled connection that had closed, or a 429
)

// Failure is one failed attempt. If it has paused the pair, EjectedFor is set.
type Failure struct {
	worker.Outcome
	Cause   Cause
	Target  target.Target // with pinned resolution, the address
	Version uint32        // of the credential
	ByURL   bool          // a request with other credentials or another body can confirm this ban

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
	Host     string        // of Site
	Method   string        // of the request
	Page     uint64        // a hash of the method and path; 0 for a tunnel
	Request  uint64        // a hash that also covers the credentials and body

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
	quiet := len(res.Failures) == 0 && !d.tracking.Load()
	if quiet && (!res.Proof || d.stillProven(res)) {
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
		paused, confirmed := f.EjectedFor, res.confirms(&f)
		f.EjectedFor = 0
		switch {
		case f.Cause == Unrelated:
		case !confirmed && res.followsTarget(&f) && f.Cause == Ban: // a later request may get the page
			d.suspect(res, f, now)
		case !confirmed && res.followsTarget(&f):
			// None is blamed. But if the target has just worked, the next retries must not
			// prefer the same proxies.
			if (t.debt > 0 || res.Advice.debt > 0) && f.Target == t.reached {
				d.disprove(res, &f, res.Kind, now)
			}
		case f.fails(res.Trial):
			if f.lost {
				d.postponeTrials(res.Routing, res.Trial.key, failureCost+lossCost)
			}
			d.exclude(res.Routing, &f, res.Trial.key, res.Kind, now)
		case confirmed:
			d.strike(res, &f, res.Kind, 1, now)
		default:
			if t.debt > waryDebt/2 && f.Cause != Ban && !d.Proven(f.ProxyID, res.Kind) {
				t.debt = min(t.debt+lossCost, 2*maxDebt) // the next request must not wait for a confirmation
			}
			d.suspect(res, f, now)
		}
		if paused > f.EjectedFor {
			f.SiteBan = f.SiteBan || f.EjectedFor == 0
			f.Verdict, f.EjectedFor = controlplanev1.Outcome_VERDICT_BANNED, paused
		}
		failures = append(failures, f.Outcome)
	}
	if res.ProxyID != "" {
		d.successes++
		t.retried = t.retried || len(res.Failures) > 0 && res.Advice.Selective()
		d.acquit(res)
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
	d.tracking.Store(len(d.records)+len(d.streaks)+len(d.unconfirmed)+len(d.detours)+len(res.Failures) > 0)
	return failures, restored
}

// key returns what the failure counts against first.
func (f *Failure) key() key {
	switch {
	case f.own():
		return key{proxyID: f.ProxyID}
	case f.Cause == Ban && !f.SiteBan:
		return key{proxyID: f.ProxyID, routing: f.Routing}
	}
	return key{f.ProxyID, f.Routing, f.TargetHost}
}

// fails reports whether the failure extends the exclusion that is on trial.
func (f *Failure) fails(trial Trial) bool {
	return trial.key == f.key() || trial.key == key{proxyID: f.ProxyID} && f.Cause != Ban
}

// confirms reports whether the request shows that the failure depends on the proxy.
func (res *Result) confirms(f *Failure) bool {
	reached := res.ProxyID != "" && res.Target == f.Target
	if f.Cause == Ban {
		return reached && res.Proof && res.ProxyID != f.ProxyID
	}
	return reached || f.Cause == Proxy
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

func (d *Detector) record(f *Failure, k key, now time.Time) *record {
	r := d.records[k]
	if r == nil {
		r = &record{}
		d.records[k] = r
	}
	r.version, r.updated, r.inTunnel = f.Version, now, f.Stage == controlplanev1.Outcome_STAGE_TUNNEL
	return r
}

// strike counts confirmed failures against a proxy or its pair, and sets the verdict.
func (d *Detector) strike(res *Result, f *Failure, kind Kind, count int, now time.Time) {
	if f.Cause == Ban {
		if !d.record(f, f.key(), now).out {
			d.exclude(res.Routing, f, f.key(), kind, now)
		}
		return
	}
	whole := key{proxyID: f.ProxyID}
	r := d.record(f, whole, now)
	if !f.own() {
		r.failAt(f.TargetHost)
	}
	guilty := f.own() || d.worksNowhere(f, r)
	if guilty {
		f.Verdict = controlplanev1.Outcome_VERDICT_PROXY
	}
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
	ownNetworkDown := res.ProxyID == "" && d.successes == r.successes // possibly, because nothing succeeds
	due := r.streak[kind] >= cmp.Or(d.config.Failures, limit) && !ownNetworkDown
	switch {
	case guilty && due && d.mayExclude(res, 1):
		d.exclude(res.Routing, f, whole, kind, now)
	case !f.own():
		d.strikePair(res, f, kind, count, limit, now)
	}
}

// mayExclude reports whether so many of the routing's proxies may be out besides the ejected ones.
func (d *Detector) mayExclude(res *Result, more int) bool {
	rot := d.rotation(res.Routing)
	n := rot.ejected + more
	return n < rot.members && float64(100*n) <= d.config.MaxPercent*float64(rot.members)
}

// exclude starts or extends an ejection or suspension and sets the verdict.
func (d *Detector) exclude(routing *worker.Routing, f *Failure, k key, kind Kind, now time.Time) {
	r := d.record(f, k, now)
	r.backoff = min(max(2*r.backoff, d.config.Duration), d.config.MaxDuration)
	f.Verdict, f.EjectedFor, f.SiteBan = controlplanev1.Outcome_VERDICT_BANNED, r.backoff, k.site != ""
	switch {
	case f.Cause == Ban:
		f.EjectedFor = cmp.Or(routing.BanDuration, r.backoff)
	case k.routing == "":
		f.Verdict = controlplanev1.Outcome_VERDICT_EJECTED
		if !f.own() {
			r.failAt(f.TargetHost)
		}
	}
	r.kind, r.until, r.refused = kind, now.Add(f.EjectedFor), f.Cause == Ban
	d.setOut(k, r, true)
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
		r.failedAt = nil
		d.records[res.Trial.key] = r // a pair's too, for its backoff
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
	maps.DeleteFunc(d.streaks, func(_ key, s *streak) bool { return old(s.updated) })
	for k, r := range d.records {
		switch {
		case k.site != "" && r.out && now.Sub(r.until) > d.config.MaxDuration: // the site may never be requested again
			d.setOut(k, r, false)
		case !r.out && r.streak == [2]int{} && now.Sub(r.updated) > d.config.MaxDuration:
			delete(d.records, k)
		}
	}
}
