package planner_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// strategy returns a plan whose Choices is the plugin's version.
type strategy struct {
	version   atomic.Uint32
	upgradeTo atomic.Uint32 // if set, becomes the version as the next call begins
	broken    atomic.Bool
	cluster   *cluster
}

func (s *strategy) Changed() <-chan struct{} { return nil }
func (s *strategy) Version(string) string    { return fmt.Sprint(s.version.Load()) }

func (s *strategy) Compile(_ context.Context, _ string, _ *structpb.Struct, req *pluginv1.CompileRequest) (*donav1.Plan, time.Duration, error) {
	if s.broken.Load() {
		return nil, 0, errors.New("broken")
	}
	if next := s.upgradeTo.Swap(0); next != 0 {
		s.version.Store(next)
	}
	s.cluster.compiles.Add(1)
	s.cluster.lastLabel.Store(req.Candidates[0].Labels["tier"])
	return &donav1.Plan{Algorithm: donav1.Algorithm_ALGORITHM_LEAST_CONNECTIONS, Choices: s.version.Load()}, s.cluster.refresh, nil
}

// plane drives the scope "web", which has one candidate.
type plane struct {
	planKey, planningKey string
	run                  func(ctx context.Context, c *cluster, host string, s *strategy) error
	setLabel             func(c *cluster, value string)
}

var planes = map[string]plane{
	"service": {
		"svc/web/plan", "planning/web",
		func(ctx context.Context, c *cluster, host string, s *strategy) error {
			return service.NewPlanner(service.New(c.store, c.audit, host), s, hclog.NewNullLogger()).Run(ctx)
		},
		func(c *cluster, value string) {
			c.update(func(tx store.Tx) error {
				return service.New(c.store, c.audit, "test").Registered(tx, &statev1.Lease{Scope: "web", Id: "e"}, nil,
					&donav1.EndpointHeartbeat{EndpointId: "e", Address: "192.0.2.1:80", Variant: "v1", Labels: map[string]string{"tier": value}})
			})
		},
	},
	"routing": {
		"pool/plan/web", "pool/planning/web",
		func(ctx context.Context, c *cluster, host string, s *strategy) error {
			return pool.New(pool.Options{Store: c.store, Audit: c.audit, HostID: host, Compiler: s}).Run(ctx)
		},
		func(c *cluster, value string) {
			p := pool.New(pool.Options{Store: c.store, Audit: c.audit, HostID: "test"})
			_, err := p.Publish(c.Context(), "local:dev", &controlplanev1.PublishConfigRequest{Yaml: `
cluster: {id: c1}
upstreams: [{name: dc, protocol: http, ttl: 1h, source: {type: static, proxies: [192.0.2.1:80]}, labels: {tier: ` + value + `}}]
routings: [{name: web, upstreams: [{name: dc}]}]`})
			c.must(err)
			_, _, err = p.List(c.Context(), "dc", []pool.Listed{{ID: "p", Host: "192.0.2.1", Port: 80}}, 0, nil)
			c.must(err)
			c.update(func(tx store.Tx) error { return p.Find(tx, "p", ownership.Finding{State: ownership.Available}) })
		},
	},
}

type cluster struct {
	*testing.T
	plane
	store     store.Store
	audit     *audit.Log
	refresh   time.Duration
	compiles  atomic.Int64
	lastLabel atomic.Value
}

func (c *cluster) must(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

func (c *cluster) update(fn func(store.Tx) error) {
	c.must(c.store.Update(c.Context(), store.Soft, fn))
}

func (c *cluster) start(host string, version uint32) (s *strategy, stop func()) {
	s = &strategy{cluster: c}
	s.version.Store(version)
	ctx, cancel := context.WithCancel(c.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = c.run(ctx, c, host, s) })
	stop = func() { cancel(); running.Wait() }
	c.Cleanup(stop)
	return s, stop
}

// expect waits 40 s, which includes a relist, and checks the plan and the number of
// compilations since the last call.
func (c *cluster) expect(version uint32, generation uint64, least, most int64) *statev1.PlanState {
	c.Helper()
	time.Sleep(40 * time.Second)
	state := new(statev1.PlanState)
	c.update(func(tx store.Tx) error { _, err := store.Load(tx, c.planKey, state); return err })
	if n := c.compiles.Swap(0); state.Plan.GetChoices() != version || state.Plan.GetGeneration() != generation || n < least || n > most {
		c.Fatalf("plan %v after %d compilations, want version %d and generation %d after %d to %d", state, n, version, generation, least, most)
	}
	return state
}

var scenarios = map[string]func(c *cluster){
	"upgrade and downgrade host by host": func(c *cluster) {
		a, _ := c.start("a", 1)
		b, _ := c.start("b", 1)
		c.expect(1, 1, 1, 1)
		a.version.Store(2)
		c.expect(2, 2, 1, 1)
		b.version.Store(2)
		c.expect(2, 2, 0, 0)
		b.version.Store(1)
		c.expect(1, 3, 1, 1)
	},
	"replacement host with a new plugin": func(c *cluster) {
		_, stop := c.start("a", 1)
		c.expect(1, 1, 1, 1)
		stop()
		c.start("b", 2)
		c.expect(2, 2, 1, 1)
	},
	"refresh does not alternate between versions": func(c *cluster) {
		c.refresh = time.Second
		a, stop := c.start("a", 1)
		c.start("b", 1)
		c.expect(1, 1, 30, 41)
		a.version.Store(2)
		c.expect(2, 2, 30, 42)
		stop()
		c.expect(1, 3, 20, 41)
	},
	"upgrade during a compilation": func(c *cluster) {
		a, stop := c.start("a", 1)
		c.expect(1, 1, 1, 1)
		a.upgradeTo.Store(2)
		c.setLabel(c, "iron")
		for begin := time.Now(); a.version.Load() != 2; synctest.Wait() {
			if time.Since(begin) > time.Second {
				c.Fatal("the plugin was not called")
			}
			time.Sleep(time.Millisecond)
		}
		// If version 2's plan were recorded as version 1's, host b would keep it.
		stop()
		c.start("b", 1)
		c.expect(1, 1, 2, 2)
	},
	"labels": func(c *cluster) {
		c.start("a", 1)
		c.expect(1, 1, 1, 1)
		c.setLabel(c, "iron")
		c.expect(1, 1, 1, 1)
		if got := c.lastLabel.Load(); got != "iron" {
			c.Errorf("the plugin received the label %q", got)
		}
	},
	"failure and recovery": func(c *cluster) {
		a, _ := c.start("a", 1)
		c.expect(1, 1, 1, 1)
		a.broken.Store(true)
		a.version.Store(2)
		if note := c.expect(1, 1, 0, 0).Note; !strings.HasPrefix(note, "last good plan") {
			c.Errorf("note: %s", note)
		}
		a.broken.Store(false)
		c.expect(2, 2, 1, 1)
	},
	"unreadable digests": func(c *cluster) {
		c.update(func(tx store.Tx) error {
			return store.Save(tx, c.planningKey, &statev1.Planning{Host: "gone", Inputs: make([]byte, 32)})
		})
		c.start("a", 1)
		c.expect(1, 1, 1, 1)
		c.expect(1, 1, 0, 0)
	},
}

func TestBothPlanes(t *testing.T) {
	for kind, plane := range planes {
		for name, scenario := range scenarios {
			t.Run(kind+"/"+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := &cluster{T: t, plane: plane, store: embedded.OpenMemory(embedded.Options{}), audit: audit.New("example.org")}
					t.Cleanup(func() { _ = c.store.Close() })
					c.setLabel(c, "gold")
					scenario(c)
				})
			})
		}
	}
}
