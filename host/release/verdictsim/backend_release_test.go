package verdictsim

import (
	"cmp"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// backendResult is one line of a file of results.
type backendResult struct {
	Seed        uint64  `json:"seed"`
	Promoted    bool    `json:"promoted"`
	RolledBack  bool    `json:"rolled_back"`
	Seconds     int     `json:"seconds"` // until the verdict, or until the simulation gave up
	Harmed      int     `json:"harmed"`  // calls, see worseThan
	PeakPercent float64 `json:"peak_percent"`
	State       string  `json:"state"`
	Reason      string  `json:"reason"`
	Plan        string  `json:"plan"`
}

func (r backendResult) String() string {
	verdict := "undecided (" + r.State + ")"
	switch {
	case r.Promoted:
		verdict = "promoted"
	case r.RolledBack:
		verdict = "rolled back"
	}
	return fmt.Sprintf("%s after %d s, at up to %g%%, with %d calls harmed. %s", verdict, r.Seconds, r.PeakPercent, r.Harmed, r.Reason)
}

// observation is how long a release is followed: for 6,000 calls, but between 15 and 30 minutes.
// A step may wait 10 minutes for evidence, and then pass.
func (p backendPlan) observation() time.Duration {
	return min(max(scaled(time.Second, 6000/max(p.rate, 1)), 15*time.Minute), 30*time.Minute)
}

// seedGlobalRandom makes math/rand/v2 repeatable for a test. See seeded_test.go.
var seedGlobalRandom = func(*testing.T, uint64) {}

// A backendCaller sends a call, and returns what it got.
type backendCaller interface {
	call(*backendCall) backendReply
}

// run follows a release with the default settings until its verdict. settings may be nil.
func (p backendPlan) run(t *testing.T, settings func(*donav1.StartRolloutRequest)) (result backendResult) {
	seedGlobalRandom(t, p.seed)
	b := newBackend(p)
	var traffic sync.WaitGroup
	var stopped atomic.Bool
	var harmed atomic.Int64
	c := scenario{trace: publicPages, seed: p.seed, proxyCount: p.proxies, before: backendHistory, settings: settings}
	c.ingress, c.offset = b.configureProxy, time.Second/7
	c.history = func(s *simulation) {
		var caller backendCaller = &proxiedCaller{backend: b, proxies: s.proxies}
		if p.protocol == overXDS {
			caller = newXDSCaller(b, s.host)
		}
		start := s.started
		traffic.Go(func() {
			for call := range p.calls() {
				time.Sleep(time.Until(start.Add(call.attempts[0].at)))
				if stopped.Load() {
					return
				}
				traffic.Go(func() { harmed.Add(int64(oneIf(b.harms(call, caller.call(call))))) })
			}
		})
		time.Sleep(backendHistory)
	}
	c.run(t, func(_ *testing.T, s *simulation) {
		for s.latest().Record.EndedMs == 0 && time.Since(s.started) < p.observation() {
			time.Sleep(time.Second / 2)
		}
		stopped.Store(true)
		result = s.backendResult()
		traffic.Wait()
	})
	result.Harmed, result.Plan = int(harmed.Load()), p.String()
	return result
}

func (s *simulation) backendResult() backendResult {
	status, record := s.detail().Status, s.latest().Record
	milliseconds := cmp.Or(record.EndedMs, record.CreatedMs+time.Since(s.started).Milliseconds()) - record.CreatedMs
	r := backendResult{
		Seed: s.seed, Promoted: status.State == promoted, RolledBack: status.State == rolledBack,
		Seconds: int(milliseconds+500) / 1000, State: status.State.String(), Reason: status.Reason,
	}
	s.host.mu.Lock()
	defer s.host.mu.Unlock()
	for _, change := range s.transitions {
		r.PeakPercent = max(r.PeakPercent, change.NextPercent)
		if *logTransitions {
			at := max(0, change.Record.LastTickMs-record.CreatedMs) / 1000
			s.t.Logf("%d s: step %d at %g%%, %s: %s", at, change.Record.StepIndex+1, change.NextPercent, change.Event, change.Record.Reason)
		}
	}
	return r
}

func (b *backend) configureProxy(config *dona.IngressConfig) {
	config.Transport, config.Timeout = b, proxyTimeout
	config.Sticky = b.affinity == ignoredCookies || b.affinity == keptCookies
	if b.affinity == unitHeader {
		config.Request = unitOfRequest
	}
}
