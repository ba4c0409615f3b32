package pool_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/pool"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// refreshing is a strategy that keeps the first candidate of its latest request.
type refreshing struct {
	mu     sync.Mutex
	latest *pluginv1.Candidate
}

func (r *refreshing) Compile(_ context.Context, _ string, _ *structpb.Struct, req *pluginv1.CompileRequest) (*donav1.Plan, time.Duration, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.latest = req.Candidates[0]
	return &donav1.Plan{Algorithm: donav1.Algorithm_ALGORITHM_ROUND_ROBIN}, time.Second, nil
}

func TestStrategiesSeeTrafficReportedToAnotherHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, strategy := newWorld(t), new(refreshing)
		id, x := w.add("dc", 1)[0], w.join("w1")
		ctx, cancel := context.WithCancel(w.ctx)
		var hosts sync.WaitGroup
		defer hosts.Wait()
		defer cancel()
		for _, p := range []*pool.Pool{w.p, w.host("h2", func(o *pool.Options) { o.Compiler = strategy })} {
			hosts.Go(func() { _ = p.Run(ctx) })
		}
		const handshake = controlplanev1.Outcome_STAGE_PROXY_HANDSHAKE
		batch := &controlplanev1.OutcomeBatch{WorkerId: x.id, SessionId: x.session, Sequence: 1, Outcomes: []*controlplanev1.Outcome{
			{ProxyId: id, Stage: handshake, Success: true, LatencyMs: 10},
			{ProxyId: id, Stage: handshake, Success: true, LatencyMs: 20},
			{ProxyId: id, Stage: handshake, Success: true, LatencyMs: 30},
			{ProxyId: id, Stage: handshake, ErrorClass: controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT, LatencyMs: 9000},
			{ProxyId: id, Stage: handshake, ErrorClass: controlplanev1.ErrorClass_ERROR_CLASS_CANCELED},
			{ProxyId: id, Stage: controlplanev1.Outcome_STAGE_TUNNEL},
		}}
		for range 2 { // the second is a replay
			_, err := w.p.TakeOutcomes(w.ctx, batch)
			w.must(err)
		}
		after := func(d time.Duration) *pluginv1.Candidate {
			for range d / time.Second {
				w.clock.advance(time.Second)
				time.Sleep(time.Second)
			}
			strategy.mu.Lock()
			defer strategy.mu.Unlock()
			return strategy.latest
		}
		if c := after(13 * time.Second); c.Requests != 4 || c.ErrorRate != 0.25 || c.Latency.AsDuration() != 20*time.Millisecond {
			t.Errorf("candidate %v", c)
		}
		if c := after(31 * time.Second); c.Requests != 0 || c.Latency != nil {
			t.Errorf("candidate without recent reports: %v", c)
		}
	})
}
