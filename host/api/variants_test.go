package api_test

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// watchVariant returns a function that waits for a state.
func (e *edge) watchVariant(variant string) func(donav1.VariantStatus_State) *donav1.VariantStatus {
	stream, err := donav1.NewVariantsClient(e.conn).WatchVariant(ctx(e.t), &donav1.WatchVariantRequest{Service: "web", Variant: variant})
	fatal(e.t, err)
	return func(state donav1.VariantStatus_State) *donav1.VariantStatus {
		e.t.Helper()
		for {
			st, err := stream.Recv()
			fatal(e.t, err)
			if st.State == state {
				return st
			}
		}
	}
}

func (e *edge) registerAutomatic(service string) {
	stream, err := e.client.RegisterEndpoint(e.t.Context())
	fatal(e.t, err)
	fatal(e.t, stream.Send(&donav1.EndpointHeartbeat{Service: service, EndpointId: "first", Address: "127.0.0.1:1", Variant: "v1", AutoRollout: true}))
	_, err = stream.Header()
	fatal(e.t, err)
}

func TestAutomaticRollouts(t *testing.T) {
	applyOnBothStores(t, func(t *testing.T, g gitops, _ *hookedStore) {
		v1, v2 := g.watchVariant("v1"), g.watchVariant("v2")
		v1(donav1.VariantStatus_STATE_UNKNOWN)
		g.registerAutomatic("web")
		if st := v1(donav1.VariantStatus_STATE_SERVING); !st.Automatic || st.Outcome != donav1.VariantStatus_OUTCOME_PROMOTED {
			t.Errorf("the first variant: %v", st)
		}
		g.expectUnchanged("service: web\nrollout: {auto: true}", withPrune)
		g.expectProblems(serviceFile("service: web\npolicy: {hold_new_variants: false}"), "required by automatic rollouts")
		g.expectProblems(serviceFile("service: new\npolicy: {hold_new_variants: false}\nrollout: {auto: true, gate: threshold}"), "must be true with rollout.auto")
		_, err := g.client.StartRollout(ctx(t), start(func(r *donav1.StartRolloutRequest) { r.Auto = true }))
		refused(t, "auto in a request", err, codes.InvalidArgument, "auto")

		g.apply("service: web\nrollout: {auto: true, gate: threshold, step: 1h}")
		g.variant("web", "v2")
		g.until("web", donav1.RolloutStatus_STATE_PROGRESSING)
		if st := v2(donav1.VariantStatus_STATE_ROLLING_OUT); !st.Rollout.Automatic {
			t.Errorf("the second variant: %v", st)
		}
		g.steer(donav1.ControlRolloutRequest_ACTION_PROMOTE_ALL)
		if st := v1(donav1.VariantStatus_STATE_STANDBY); st.RetireUnix == 0 || st.Stop {
			t.Errorf("the standby: %v", st)
		}
		g.watchVariant("v1")(donav1.VariantStatus_STATE_STANDBY) // a second watcher of an unchanged variant
		g.apply("service: web\nvariant: v1")
		v1(donav1.VariantStatus_STATE_SERVING)
		if st := v2(donav1.VariantStatus_STATE_STANDBY); st.RetireUnix == 0 || st.Rollout.GetState() != donav1.RolloutStatus_STATE_PROMOTED {
			t.Errorf("after a revert: %v", st)
		}
	})
}

func TestManyWatchersOfAVariant(t *testing.T) {
	e := newEdge(t)
	var watchers []func(donav1.VariantStatus_State) *donav1.VariantStatus
	for range 10 {
		conn := e.another()
		for range 50 {
			watchers = append(watchers, conn.watchVariant("v1"))
		}
	}
	for _, until := range watchers {
		until(donav1.VariantStatus_STATE_UNKNOWN)
	}
	e.variant("web", "v1")
	for _, until := range watchers {
		until(donav1.VariantStatus_STATE_SERVING)
	}
}

func TestInvalidReleaseOrFailure(t *testing.T) {
	e := newEdge(t)
	for _, c := range []struct{ field, release, failure string }{
		{"release_id", "shop/1", ""}, {"release_id", "web/01", ""}, {"release_id", "web/0", ""}, {"release_id", "7", ""},
		{"failure", "web/1", "two\nlines"}, {"failure", "", strings.Repeat("x", 257)},
	} {
		stream, err := e.client.RegisterEndpoint(ctx(t))
		fatal(t, err)
		fatal(t, stream.Send(endpoint(func(b *donav1.EndpointHeartbeat) { b.ReleaseId, b.Failure = c.release, c.failure })))
		_, err = stream.CloseAndRecv()
		refused(t, c.release+c.failure, err, codes.InvalidArgument, c.field)
	}
}

func TestApplyReturnsToTheStandby(t *testing.T) {
	g := newGitops(t)
	g.apply("service: web\nrollout: {}")
	g.registerAutomatic("web")
	if text := g.export(); strings.Contains(text, "auto") {
		t.Fatalf("a registration changed a service's rollout settings:\n%s", text)
	}
	g.apply("service: web\nvariant: v2")
	g.variant("web", "v2")
	g.steer(donav1.ControlRolloutRequest_ACTION_PROMOTE_ALL)
	_, err := g.client.StartRollout(ctx(t), start(func(*donav1.StartRolloutRequest) {}))
	if err == nil || !strings.Contains(err.Error(), `"v2" already has it`) {
		t.Errorf("a repeated start: %v", err)
	}

	const revert = "service: web\nvariant: v1"
	if c := g.diff(revert).Changes; len(c) != 1 || c[0].MovedBasisPoints != 10_000 {
		t.Errorf("diff: %v", c)
	}
	id := g.apply(revert).RolloutId
	s := g.status("web")
	if w := s.Config.Weights; s.Rollout.Id != id || s.Rollout.State != donav1.RolloutStatus_STATE_PROMOTED || w[0].Variant != "v1" || w[0].Weight != 100 || !w[1].Standby {
		t.Errorf("after the revert: %v, %v", s.Rollout, w)
	}
	g.expectUnchanged(revert)
	fatal(t, g.store.View(ctx(t), func(tx store.ReadTx) error {
		st, err := g.rollouts.VariantStatus(tx, "web", "v2")
		if st.GetRetireUnix() != 0 {
			t.Errorf("a retirement without auto or standby: %v", st)
		}
		return err
	}))
}
