package verdictsim

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/service"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

type leastConnections struct{}

func (leastConnections) Changed() <-chan struct{} { return nil }

func (leastConnections) Compile(context.Context, string, *structpb.Struct, *pluginv1.CompileRequest) (*donav1.Plan, time.Duration, error) {
	return &donav1.Plan{Algorithm: donav1.Algorithm_ALGORITHM_LEAST_CONNECTIONS}, 0, nil
}

func (s *simulation) runPlanner() {
	var running sync.WaitGroup
	running.Go(func() { _ = service.NewPlanner(s.plane, leastConnections{}, hclog.NewNullLogger()).Run(s.t.Context()) })
	s.t.Cleanup(running.Wait)
}

// distantCanaries run only in eu. Callers in us keep their calls to stable there.
var distantCanaries = map[string]*layout{
	"no caller next to it":      {stable: []string{"eu", "us"}, canary: []string{"eu"}, callers: []string{"us", "us"}, local: true},
	"callers next to it":        {stable: []string{"eu", "us"}, canary: []string{"eu"}, callers: []string{"eu", "us", "us"}, local: true},
	"no boundary":               {stable: []string{"eu", "us"}, canary: []string{"eu"}, callers: []string{"us", "us"}, local: true, unbounded: true},
	"no boundary, local caller": {stable: []string{"eu", "us"}, canary: []string{"eu"}, callers: []string{"eu", "us", "us"}, local: true, unbounded: true},
	"no boundary, alone":        {stable: []string{"us"}, canary: []string{"eu"}, callers: []string{"us", "us"}, local: true, unbounded: true},
}

// atADistance adds a second to the calls between regions. The host's rehearsal runs in us.
func atADistance(r release) release {
	respond := r.respond
	r.respond = func(x *exchange) {
		x.latency = min(x.latency, 100*time.Millisecond) // the trace's outliers can hold a step in any region
		if respond != nil {
			respond(x)
		}
		if x.region != x.from && (x.from != "" || x.region != "us") {
			x.latency += time.Second
		}
	}
	return r
}

func (s *simulation) expectNoHold() {
	s.host.mu.Lock()
	defer s.host.mu.Unlock()
	for _, change := range s.transitions {
		if change.Event == rollout.Held {
			s.t.Errorf("the rollout was held at %g%%: %s", change.Percent, change.Record.GetReason())
		}
	}
}

func TestDistantCanaryIsNotSlow(t *testing.T) {
	for name, layout := range distantCanaries {
		for gate, settings := range map[string]func(*donav1.StartRolloutRequest){"default": withStandby, "ratio": relativeLatency} {
			t.Run(name+"/"+gate, func(t *testing.T) {
				c := scenario{release: atADistance(release{}), layout: layout, settings: settings, before: time.Minute, rehearse: gate == "default"}
				c.run(t, func(t *testing.T, s *simulation) {
					s.expect(30*time.Minute, promoted, "")
					s.sendTraffic(3*time.Minute, s.promotionStands)
					s.expectNoHold()
					if !s.promotionStands() {
						t.Errorf("the promotion was undone: %s", s.detail().Status.Reason)
					}
				})
			})
		}
	}
}

func TestSlowCanaryIsCaughtByTheCallersNextToIt(t *testing.T) {
	for _, name := range []string{"callers next to it", "no boundary, local caller"} {
		t.Run(name, func(t *testing.T) {
			c := scenario{release: atADistance(named("10 times slower")), layout: distantCanaries[name], before: time.Minute}
			c.run(t, func(_ *testing.T, s *simulation) { s.expect(15*time.Minute, rolledBack, "slow") })
		})
	}
}

func TestDistanceExcusesNoFailure(t *testing.T) {
	for name, layout := range distantCanaries {
		for _, fault := range []string{"fails 20%", "one path fails"} {
			t.Run(name+"/"+fault, func(t *testing.T) {
				c := scenario{release: atADistance(named(fault)), layout: layout, before: time.Minute}
				c.run(t, func(_ *testing.T, s *simulation) { s.expect(15*time.Minute, rolledBack, "failed") })
			})
		}
	}
}

// The callers next to the canary show that stable fails there too.
func TestFaultOfTheCanarysRegionCausesNoRollback(t *testing.T) {
	c := scenario{release: release{respond: unequalRegions["eu fails 20%"]}, layout: distantCanaries["callers next to it"], before: time.Minute, rate: 15}
	c.run(t, func(_ *testing.T, s *simulation) { s.expect(40*time.Minute, promoted, "") })
}
