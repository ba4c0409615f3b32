package api_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/apply"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// newDirectApplier returns an edge, and a function that applies a file as an admin without an RPC's time limit.
func newDirectApplier(t *testing.T, st store.Store) (gitops, func(context.Context, string) *donav1.ApplyReply) {
	var c *api.ControlPlane
	g := newGitops(t, onStore(st), func(s *setup) { s.edit = func(o *api.Options) { c = o.ControlPlane } })
	applier := &apply.Applier{Store: c.Store, Audit: c.Audit, Plane: c.Plane, Rollouts: c.Rollouts, Delivery: c.Delivery}
	admin := apply.Caller{
		Actor: "admin", Admin: true,
		CheckService: func(string) error { return nil }, Authorize: func(proto.Message) error { return nil },
	}
	return g, func(ctx context.Context, text string) *donav1.ApplyReply {
		t.Helper()
		reply, err := applier.Apply(ctx, admin, serviceFile(text))
		fatal(t, err)
		return reply
	}
}

func newServicesFile(n int) string {
	var file strings.Builder
	for i := range n {
		fmt.Fprintf(&file, "---\nservice: app-%03d\ningress: [{host: app-%03[1]d.example.com}]\n", i)
	}
	return file.String()
}

func (g gitops) expectOnlyListedExist(reply *donav1.ApplyReply) {
	g.t.Helper()
	var listed []string
	for _, s := range reply.Services {
		listed = append(listed, s.Service)
	}
	existing, err := g.client.ListServices(ctx(g.t), &donav1.ListServicesRequest{})
	fatal(g.t, err)
	if !slices.Equal(listed, slices.Sorted(slices.Values(existing.Services))) {
		g.t.Errorf("the reply lists %v, but the host has %v", listed, existing.Services)
	}
}

// gatedStore calls gate before each durable transaction, with its number. It lifts their time
// limit for slow machines.
type gatedStore struct {
	store.Store
	updates atomic.Int64
	gate    func(n int64)
}

func (s *gatedStore) Update(c context.Context, d store.Durability, fn func(store.Tx) error) error {
	if d == store.Hard && c.Value(gatedCall{}) != nil {
		s.gate(s.updates.Add(1))
	}
	return s.Store.Update(context.WithoutCancel(c), d, fn)
}

// gatedCall is the context key of the calls that a gatedStore counts.
type gatedCall struct{}

func TestALargeApplySharesItsCommits(t *testing.T) {
	onBothStores(t, func(t *testing.T, st store.Store) {
		const services, first, together = 200, 100, 4
		var waiting atomic.Int64
		shared := make(chan struct{})
		release := sync.OnceFunc(func() { close(shared) })
		g, applyFile := newDirectApplier(t, &gatedStore{Store: st, gate: func(n int64) {
			if n < first {
				return
			}
			if waiting.Add(1) == together {
				release()
			}
			defer waiting.Add(-1)
			select {
			case <-shared:
			case <-time.After(patience):
				t.Errorf("transaction %d is not one of %d concurrent ones", n, together)
				release()
			}
		}})
		reply := applyFile(context.WithValue(t.Context(), gatedCall{}, true), newServicesFile(services))
		if len(reply.Services) != services || len(reply.Problems) > 0 {
			t.Errorf("%d of %d services are applied: %v", len(reply.Services), services, reply.Problems)
		}
		g.expectOnlyListedExist(reply)
	})
}

func TestALargeApplyListsWhatItAppliedBeforeAProblem(t *testing.T) {
	onBothStores(t, func(t *testing.T, st store.Store) {
		const services = 100
		gated := &gatedStore{Store: st}
		g, applyFile := newDirectApplier(t, gated)
		gated.gate = func(n int64) {
			if n == 1 { // after the validation
				applyFile(t.Context(), "service: app-000\ningress: [{host: app-070.example.com}]")
			}
		}
		reply := applyFile(context.WithValue(t.Context(), gatedCall{}, true), newServicesFile(services))
		if len(reply.Problems) != 1 || len(reply.Services) < 70 || len(reply.Services) >= services-1 {
			t.Errorf("%d of %d services are applied: %v", len(reply.Services), services, reply.Problems)
		}
		g.expectOnlyListedExist(reply)
	})
}

// lateContext has reached its deadline, but is not canceled yet.
type lateContext struct{ context.Context }

func (lateContext) Deadline() (time.Time, bool) { return time.Now(), true }

func TestApplyStopsBeforeItsDeadline(t *testing.T) {
	g, applyFile := newDirectApplier(t, &hookedStore{Store: memoryStore(t)})
	file := newServicesFile(3)
	for _, left := range []int{2, 1} {
		reply := applyFile(lateContext{t.Context()}, file)
		if want := fmt.Sprintf("services left: %d", left); len(reply.Problems) != 1 || !strings.Contains(reply.Problems[0].Message, want) {
			t.Fatalf("problems %v, want one with %q", reply.Problems, want)
		}
		g.expectOnlyListedExist(reply)
	}
	if reply := applyFile(lateContext{t.Context()}, file); len(reply.Problems) > 0 || len(reply.Services) != 3 {
		t.Errorf("the last repetition: %v", reply)
	}
}
