package outlier

import (
	"sync/atomic"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

// A proxy is proven for a kind of traffic while its latest result was a success. Requests
// follow the routing's plan over all proxies until unproven ones keep failing. Each such
// failure adds to the routing's debt and each request repays 1, which limits the share of
// requests that fail on unproven proxies.
const (
	failureCost = 5  // at most one first attempt in five fails
	lossCost    = 45 // in addition, if no retry saved the request: one in fifty
	waryDebt    = 25 // above it, only retryable requests use unproven proxies
	maxDebt     = 50 // above it, none does
)

// marks are bits that describe a proxy's latest results, by Kind.
type marks = uint32

func provenMark(k Kind) marks { return 1 << k }
func failedMark(k Kind) marks { return 4 << k }

// standing is immutable, so that it can be read without the Detector's lock.
type standing struct {
	marks   marks
	version uint32            // of the credential
	sites   *[2]atomic.Uint64 // by Kind, the siteBit of each site where it has worked
}

// traffic is what one routing has experienced with one kind of traffic.
type traffic struct {
	debt    int
	retried bool          // the last retry may have moved round robin past untried proxies
	reached target.Target // by the latest request, if it succeeded
	latency time.Duration // moving average of successes
}

func (d *Detector) standingOf(proxyID string) *standing {
	s, _ := d.marks.Load(proxyID)
	known, _ := s.(*standing)
	return known
}

func (d *Detector) marksOf(proxyID string) marks {
	if s := d.standingOf(proxyID); s != nil {
		return s.marks
	}
	return 0
}

// marksFor is marksOf, except that a proxy is unproven at a site where it has just failed.
func (d *Detector) marksFor(a *Advice, proxyID string) marks {
	m := d.marksOf(proxyID)
	if a.pair.site == "" {
		return m
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.streaks[key{proxyID, a.pair.routing, a.pair.site}] != nil {
		m = m&^provenMark(a.kind) | failedMark(a.kind)
	}
	return m
}

func (d *Detector) mark(proxyID string, version uint32, set, unset marks) {
	old := d.standingOf(proxyID)
	if old == nil {
		old = &standing{sites: new([2]atomic.Uint64)}
	}
	if next := old.marks&^unset | set; next != old.marks {
		d.marks.Store(proxyID, &standing{next, version, old.sites})
	}
}

// stillProven records the site of a success if its proxy is proven, and reports whether it is.
func (d *Detector) stillProven(res *Result) bool {
	s := d.standingOf(res.ProxyID)
	if s == nil || s.marks&provenMark(res.Kind) == 0 {
		return false
	}
	if bit := siteBit(res.Host); s.sites[res.Kind].Load()&bit == 0 {
		s.sites[res.Kind].Or(bit)
	}
	return true
}

// Proven reports whether the proxy's latest result was a success.
func (d *Detector) Proven(proxyID string, kind Kind) bool {
	return d.marksOf(proxyID)&provenMark(kind) != 0
}

// Doubt makes a proxy unproven until its next success, without counting a failure. If it works at
// other sites, that applies only to this one.
func (d *Detector) Doubt(routing, host, proxyID string, version uint32, kind Kind) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.tracking.Store(true)
	if d.worksElsewhere(proxyID, host, kind) {
		d.streakOf(key{proxyID, routing, host}, d.config.Now())
		return
	}
	d.mark(proxyID, version, failedMark(kind), provenMark(kind))
	if d.records[key{proxyID: proxyID}] == nil {
		d.records[key{proxyID: proxyID}] = &record{version: version, updated: d.config.Now()}
	}
}

// Advice guides the picks of one request. The zero value restricts nothing.
type Advice struct {
	Avoid map[string]bool // ejected and banned proxies, never all; read-only

	need    marks // that preferred proxies have
	lack    marks // that they do not have
	charged bool  // the request has paid failureCost in advance
	usable  int   // proxies that are not in Avoid
	pair    key   // without the proxy; empty unless some pair has a streak
	kind    Kind
	traffic
}

// Selective reports whether some proxies are preferred.
func (a *Advice) Selective() bool { return a.need|a.lack != 0 }

// Latency is the routing's usual time to a response, or 0 if nothing has failed recently.
func (a *Advice) Latency() time.Duration { return a.latency }

// Prefers reports whether a proxy is among the preferred ones.
func (d *Detector) Prefers(a *Advice, proxyID string) bool {
	return d.marksFor(a, proxyID)&a.need == a.need && d.marksOf(proxyID)&a.lack == 0
}

// Attempt is what a pick is for.
type Attempt int

// The kinds of attempt.
const (
	First Attempt = iota
	Retry
	// AfterPause is a retry after a 429 that may fail too. That does not suggest that other proxies
	// are bad, and a site that limits each exit should not see the few proven ones out of turn.
	AfterPause
)

// Advise updates a before a pick. The caller must pass a to Record.
func (d *Detector) Advise(a *Advice, routing *worker.Routing, host string, kind Kind, attempt Attempt, retryable bool) {
	if a.need, a.lack = 0, 0; attempt == Retry {
		a.need = provenMark(kind)
	}
	if !d.tracking.Load() {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	rot := d.rotation(routing)
	t := &rot.traffic[kind]
	a.Avoid, a.usable, a.traffic = rot.avoid, rot.members-len(rot.avoid), *t
	if len(d.streaks) > 0 {
		a.pair, a.kind = key{routing: routing.Name, site: host}, kind
	}
	// A web server can pass for a proxy with plain requests, but not with TLS.
	impostors := !rot.impostor.IsZero() && d.config.Now().Sub(rot.impostor) < d.config.MaxDuration
	if kind == Plain && impostors {
		a.need |= provenMark(Tunnel)
		a.debt = maxDebt // they no longer meet the bad proxies, so their own debt understates the risk
	}
	if attempt == AfterPause && t.debt > 0 {
		a.need |= provenMark(kind)
	}
	if attempt != First || a.charged {
		return
	}
	switch t.debt = max(t.debt-1, 0); {
	case t.debt <= waryDebt:
		if kind == Tunnel && impostors { // plain requests depend on tunnels to find proxies
			a.lack = provenMark(kind)
		} else if t.retried && retryable && a.need == 0 {
			a.lack, t.retried = provenMark(kind)|failedMark(kind), false
		}
	case t.debt <= maxDebt && retryable:
		// Otherwise every request would qualify until the first of them timed out.
		t.debt, a.charged = t.debt+failureCost, true
		if a.need == 0 { // round robin could keep landing on proven ones
			a.lack = provenMark(kind)
		}
	default:
		a.need |= provenMark(kind)
	}
}

// Distrusts reports whether a request's nth attempt is likely enough to fail that it should give
// way to another proxy early.
func (d *Detector) Distrusts(a *Advice, proxyID string, kind Kind, n int) bool {
	if a.latency == 0 || n >= a.usable { // nothing is known to work, or no other proxy is left
		return false
	}
	m := d.marksFor(a, proxyID)
	return a.debt > waryDebt || m&provenMark(kind) == 0 && (a.debt > 0 || m&failedMark(kind) != 0)
}

// prove records a success that shows that the proxy reaches its target.
func (d *Detector) prove(res *Result) {
	d.mark(res.ProxyID, res.Version, provenMark(res.Kind), failedMark(res.Kind))
	d.stillProven(res)
	t := &d.entry(res.Routing).traffic[res.Kind]
	if t.reached = res.Target; t.latency == 0 {
		t.latency = res.Latency
	}
	t.latency += (res.Latency - t.latency) / 8
}

// disprove records a confirmed failure. It reports whether the proxy was unproven while
// many others fail, in which case one failure is enough to eject it.
func (d *Detector) disprove(res *Result, f *Failure, kind Kind, now time.Time) (hopeless bool) {
	if f.Cause == Ban {
		return false
	}
	if !f.own() && d.worksElsewhere(f.ProxyID, f.TargetHost, kind) {
		d.streakOf(f.key(), now)
		return false
	}
	d.record(f, key{proxyID: f.ProxyID}, now)
	rot := d.entry(res.Routing)
	if f.Stage == controlplanev1.Outcome_STAGE_TUNNEL && f.Class == controlplanev1.ErrorClass_ERROR_CLASS_PROTOCOL {
		rot.impostor = now
	}
	if t := &rot.traffic[kind]; !d.Proven(f.ProxyID, kind) {
		hopeless, t.debt = t.debt > waryDebt && !f.lost, min(t.debt+failureCost, 2*maxDebt)
	}
	d.mark(f.ProxyID, f.Version, failedMark(kind), provenMark(kind))
	return hopeless
}
