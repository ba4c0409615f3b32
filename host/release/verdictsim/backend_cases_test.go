package verdictsim

import (
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// plainBackend gets 30 calls a second from 150 addresses, takes 40 ms, and never fails.
func plainBackend(d defect, edits ...func(*backendPlan)) backendPlan {
	p := backendPlan{
		backendCallers: backendCallers{rate: 30, clients: 150, protocol: overHTTP, affinity: noAffinity, proxies: 1},
		backendService: backendService{median: 40 * time.Millisecond, spread: 0.3, routes: 1},
		defect:         d,
	}
	for _, edit := range edits {
		edit(&p)
	}
	return p
}

func calledOver(via protocol, deadline time.Duration) func(*backendPlan) {
	return func(p *backendPlan) { p.protocol, p.deadline = via, deadline }
}

func withNotFound(share float64) func(*backendPlan) {
	return func(p *backendPlan) { p.notFound = share }
}

func withLargeCustomer(p *backendPlan) { p.customer = 0.2 }

// A stable that fails 10% beside a canary that fails 14% is not here, because either verdict is right.
func TestBackendVerdicts(t *testing.T) {
	var (
		http3s, http10s = calledOver(overHTTP, 3*time.Second), calledOver(overHTTP, 10*time.Second)
		grpc5s, xds     = calledOver(overGRPC, 5*time.Second), calledOver(overXDS, 5*time.Second)
		impatient       = calledOver(overHTTP, 200*time.Millisecond)

		slowService = func(p *backendPlan) { p.median = 180 * time.Millisecond }
		stickyProxy = func(p *backendPlan) { p.affinity = ignoredCookies }
		lowRate     = func(p *backendPlan) { p.rate = 3 }
		noTraffic   = func(p *backendPlan) { p.rate = 0 }
		bothHang    = func(p *backendPlan) { p.event = backendEvent{kind: sharedHangs, size: 0.03} }
		slowMisses  = func(p *backendPlan) {
			p.notFound = 0.2
			p.event = backendEvent{kind: sharedTail, size: 0.05, duration: 1600 * time.Millisecond}
		}
		hedged     = func(p *backendPlan) { p.hedgeAfter = 55 * time.Millisecond }
		startsCold = func(p *backendPlan) { p.event = backendEvent{kind: coldStart, size: 20, duration: 40 * time.Second} }
		closedTabs = func(p *backendPlan) { p.closedTabs = 0.05 }
		longPolls  = func(p *backendPlan) { p.longPolls = 0.2 }
		aBitSlower = func(p *backendPlan) { p.event = backendEvent{kind: slightlySlower, size: 1.2} }

		shortSteps = func(r *donav1.StartRolloutRequest) { r.Schedule, r.Steps, r.StepSeconds = nil, []uint32{50, 100}, 15 }
		errorsOf   = func(share float64) defect { return defect{kind: serverErrors, share: share} }
	)
	const undecided = donav1.RolloutStatus_STATE_UNSPECIFIED
	for _, c := range []struct {
		name     string
		seed     uint64
		plan     backendPlan
		settings func(*donav1.StartRolloutRequest)
		want     donav1.RolloutStatus_State
		peak     float64 // the canary's largest allowed share, in percent; 0 = any
	}{
		{name: "2% return 500", seed: 1, plan: plainBackend(errorsOf(0.02)), want: rolledBack},
		{name: "3% hang and callers wait 3 s", seed: 2, plan: plainBackend(defect{kind: hangs, share: 0.03}, http3s), want: rolledBack},
		{name: "5% hang and callers wait 10 s", seed: 3, plan: plainBackend(defect{kind: hangs, share: 0.05}, http10s), want: rolledBack},
		{name: "30% hang and callers wait 200 ms", seed: 25, plan: plainBackend(defect{kind: hangs, share: 0.3}, impatient), want: rolledBack, peak: 5},
		{name: "gRPC calls hang under load", seed: 4, plan: plainBackend(defect{kind: hangsUnderLoad, share: 0.3, load: 22.0 / 30}, grpc5s), want: rolledBack},
		{name: "gRPC calls fail under load", seed: 5, plan: plainBackend(defect{kind: errorsUnderLoad, share: 0.3, load: 22.0 / 30}, grpc5s), want: rolledBack},

		{name: "5% take 3 s more", seed: 6, plan: plainBackend(defect{kind: slowTail, share: 0.05, delay: 3 * time.Second}), want: rolledBack},
		{name: "all take twice as long", seed: 7, plan: plainBackend(defect{kind: slowerMedian, share: 1, times: 2}, slowService), want: holding},
		{name: "all take ten times as long", seed: 8, plan: plainBackend(defect{kind: slowerMedian, share: 1, times: 10}), want: rolledBack},

		{name: "the largest customer fails", seed: 9, plan: plainBackend(defect{kind: customerErrors, share: 1}, withLargeCustomer), want: rolledBack, peak: 25},
		{name: "the largest customer fails and ignores cookies", seed: 10, plan: plainBackend(defect{kind: customerErrors, share: 1}, withLargeCustomer, stickyProxy), want: rolledBack, peak: 25},
		{name: "the largest customer hangs", seed: 11, plan: plainBackend(defect{kind: customerHangs, share: 1}, withLargeCustomer, http3s), want: rolledBack, peak: 25},

		{name: "8% fail in two short steps", seed: 12, plan: plainBackend(defect{kind: serverErrors, share: 0.08, regular: true}, lowRate), settings: shortSteps, want: rolledBack},
		{name: "xDS and 7% fail", seed: 13, plan: plainBackend(errorsOf(0.07), xds), want: rolledBack},
		{name: "xDS and 3% fail", seed: 14, plan: plainBackend(errorsOf(0.03), xds), want: rolledBack},
		{name: "xDS and 8% fail beside 20% NOT_FOUND", seed: 15, plan: plainBackend(errorsOf(0.08), xds, withNotFound(0.2)), want: rolledBack},
		{name: "xDS and a usual 8% NOT_FOUND", seed: 16, plan: plainBackend(defect{}, xds, withNotFound(0.08)), want: promoted},
		{name: "no traffic", seed: 17, plan: plainBackend(defect{}, noTraffic), want: undecided, peak: 5},

		{name: "both versions hang equally", seed: 18, plan: plainBackend(defect{}, bothHang, http3s), want: promoted},
		{name: "both versions miss gRPC deadlines equally", seed: 19, plan: plainBackend(defect{}, bothHang, grpc5s), want: promoted},
		{name: "hedged calls to a slightly slower version", seed: 20, plan: plainBackend(defect{}, hedged, aBitSlower, grpc5s), want: promoted},
		{name: "hedged calls in a cold start", seed: 24, plan: plainBackend(defect{}, hedged, startsCold, http3s), want: promoted},
		{name: "callers give up while the proxy repeats a slow 404", seed: 26, plan: plainBackend(defect{}, stickyProxy, slowMisses, http3s), want: promoted},
		{name: "closed tabs", seed: 21, plan: plainBackend(defect{}, closedTabs), want: promoted},
		{name: "long polls", seed: 22, plan: plainBackend(defect{}, longPolls, http3s), want: promoted},
		{name: "one client is refused", seed: 23, plan: plainBackend(defect{kind: customerRefused, share: 1}, withLargeCustomer), want: promoted},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.plan.seed = c.seed
			got := c.plan.run(t, c.settings)
			t.Log(got)
			right := got.State == c.want.String()
			if c.want == undecided {
				right = !got.Promoted && !got.RolledBack
			}
			if !right {
				t.Errorf("got %s, want %s", got.State, c.want)
			}
			if c.peak > 0 && got.PeakPercent > c.peak {
				t.Errorf("the canary got %g%% of the traffic, want at most %g%%", got.PeakPercent, c.peak)
			}
		})
	}
}
