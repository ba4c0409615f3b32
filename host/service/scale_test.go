package service_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/snapshot"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/storemeter"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// background runs the planner, check scheduling and the feed of "web" on a metered store.
type background struct {
	*world
	meter    *storemeter.Store
	compiler *compiler
	watcher  *snapshot.Subscription
}

func withBackground(t *testing.T, services, endpoints int, test func(t *testing.T, b *background)) {
	synctest.Test(t, func(t *testing.T) {
		b := &background{world: newWorld(t), compiler: &compiler{}}
		valid := func(context.Context, string, *structpb.Struct) error { return nil }
		for i := range services {
			name := fmt.Sprint("s", i)
			if i == 0 {
				name = "web"
			}
			must(t, b.plane.SetPolicy(t.Context(), "local:dev", &donav1.SetServicePolicyRequest{Service: name, Probe: "tcp"}, valid, valid))
		}
		for i := range endpoints {
			b.register(beat(fmt.Sprint("e", i), "v1", "eu"))
		}
		b.meter = &storemeter.Store{Store: b.store}
		plane := service.New(b.meter, b.audit, "h1")
		feeds, err := snapshot.New(snapshot.Options{Store: b.meter, Source: plane.Source()})
		must(t, err)
		defer feeds.Close()
		b.watcher, err = feeds.Subscribe("web", snapshot.Watcher{})
		must(t, err)
		checks := healthcheck.New(healthcheck.Options{Store: b.meter, Planes: map[string]healthcheck.Plane{service.CheckPlane: plane}, Rules: healthcheck.DefaultRules(30*time.Second, time.Second)})
		var loops sync.WaitGroup
		t.Cleanup(loops.Wait)
		loops.Go(func() { _ = checks.Run(t.Context()) })
		loops.Go(func() { _ = service.NewPlanner(plane, b.compiler, hclog.NewNullLogger()).Run(t.Context()) })
		time.Sleep(3050 * time.Millisecond)
		b.meter.TakeReads()
		test(t, b)
	})
}

func TestBackgroundReadsFollowChanges(t *testing.T) {
	reads := func(services, endpoints int) (churn int64) {
		withBackground(t, services, endpoints, func(t *testing.T, b *background) {
			b.update(func(tx store.Tx) error { return b.plane.CountCalls(tx, "web", "e1", service.Calls{Requests: 1}) })
			time.Sleep(2 * time.Second)
			if n := b.meter.TakeReads(); n != 0 {
				t.Errorf("a report caused %d background reads", n)
			}
			b.end("e0")
			time.Sleep(2 * time.Second)
			if n := b.compiler.count(); n != 2 {
				t.Errorf("%d compilations, want 2", n)
			}
			churn = b.meter.TakeReads()
		})
		return churn
	}
	// Check scheduling lists the service's task IDs in one scan. Nothing else grows.
	small, manyServices, manyEndpoints := reads(10, 40), reads(100, 40), reads(10, 400)
	if manyServices != small || manyEndpoints-400 != small-40 {
		t.Errorf("a removal costs %d reads, %d with 10x the services and %d with 10x the endpoints", small, manyServices, manyEndpoints)
	}
}

// The plugin receives every endpoint, so its total work must not grow with their number.
func TestChurnCompilesLargeServicesLessOften(t *testing.T) {
	withBackground(t, 1, 2000, func(t *testing.T, b *background) {
		for i := range 40 {
			b.end(fmt.Sprint("e", i))
			time.Sleep(250 * time.Millisecond)
		}
		time.Sleep(2 * time.Second)
		n := b.compiler.count()
		if last := len(b.compiler.calls[n-1].Candidates); n > 7 || last != 1960 {
			t.Errorf("%d compilations, the last with %d candidates; want at most 7 and 1960", n, last)
		}
	})
}

func TestSlowStartCompilesRarely(t *testing.T) {
	withBackground(t, 1, 10, func(t *testing.T, b *background) {
		for i := range 90 {
			id := fmt.Sprint("e", i%10)
			b.update(func(tx store.Tx) error { return b.plane.Beat(tx, b.lease(id), beat(id, "v1", "eu")) })
			time.Sleep(500 * time.Millisecond)
		}
		n := b.compiler.count()
		if weight := b.compiler.calls[n-1].Candidates[9].Weight; n > 6 || weight < 95 {
			t.Errorf("%d compilations, the last with weight %d; want at most 6 and the final weight", n, weight)
		}
	})
}

func TestSafetyActionsSkipCoalescing(t *testing.T) {
	flag := func(rule *donav1.FlagRule, remove bool) func(*background) {
		rule.Service, rule.Flag, rule.RolloutVariant = "web", "f", "v2"
		return func(b *background) {
			must(b.tb, b.plane.Flags.Set(context.Background(), "local:dev", &donav1.SetFlagRequest{Rule: rule, Delete: remove}))
		}
	}
	for name, action := range map[string]func(*background){
		"disable":      flag(&donav1.FlagRule{RolloutPercent: 50, Disabled: true}, false),
		"zero percent": flag(&donav1.FlagRule{}, false),
		"delete":       flag(&donav1.FlagRule{}, true),
		"weights": func(b *background) {
			b.update(func(tx store.Tx) error {
				return b.plane.PutWeights(tx, "web", []*donav1.VariantWeight{{Variant: "v1", Weight: 100}}, "")
			})
		},
		"quarantine": func(b *background) {
			b.update(func(tx store.Tx) error { return b.plane.Quarantine(tx, "web", "v2", "r", "bad") })
		},
	} {
		withBackground(t, 1, 1, func(t *testing.T, b *background) {
			for i := range uint32(50) { // opens a long window
				time.Sleep(15 * time.Millisecond)
				flag(&donav1.FlagRule{RolloutPercent: 1 + i}, false)(b)
			}
			action(b)
			synctest.Wait() // no time passes
			if frame, err := b.watcher.Next(t.Context()); err != nil || frame.Version != b.version() {
				t.Errorf("%s was not published immediately (error: %v)", name, err)
			}
		})
	}
}

// Incremental reads equal full ones, whatever happens to the journal.
func TestJournalMatchesFullRead(t *testing.T) {
	const journal = "svc/web/journal"
	w, random := newWorld(t), rand.New(rand.NewPCG(1, 2))
	change := func() {
		id := fmt.Sprintf("e%0100d", random.IntN(48)) // long IDs overflow the journal
		b := beat(id, fmt.Sprint("v", random.IntN(2)), "eu")
		b.Draining = random.IntN(5) == 0
		switch n := random.IntN(100); {
		case n < 20:
			w.end(id)
		case n < 25:
			must(t, w.setFlag(&donav1.FlagRule{Service: "web", Flag: "f", RolloutPercent: uint32(n), RolloutVariant: "v1"}))
		case n < 27:
			w.update(func(tx store.Tx) error { return tx.Put(journal, []byte("corrupt")) })
		case n < 31:
			w.update(func(tx store.Tx) error { return w.plane.Registered(ignoringKey{tx, journal}, w.lease(id), nil, b) })
		default:
			w.register(b)
		}
	}
	var incremental *service.Snapshot
	for step := range 200 {
		for range []int{60, 1, 1, 2, 2, 3, 1, 1, 1, 5, 1, 1, 2, 1, 1, 3}[step%16] {
			change()
		}
		if incremental = w.build(incremental); !proto.Equal(incremental.Config, w.build(nil).Config) {
			t.Fatalf("step %d: the snapshots differ", step)
		}
		w.view(func(tx store.ReadTx) error {
			cached, err := w.plane.Targets(tx, "web")
			must(t, err)
			full, err := service.New(w.store, w.audit, "h2").Targets(tx, "web")
			if !slices.Equal(cached, full) {
				t.Fatalf("step %d: the check targets differ", step)
			}
			return err
		})
	}
}

// ignoringKey writes without updating the journal.
type ignoringKey struct {
	store.Tx
	key string
}

func (tx ignoringKey) Put(key string, value []byte) error {
	if key == tx.key {
		return nil
	}
	return tx.Tx.Put(key, value)
}
