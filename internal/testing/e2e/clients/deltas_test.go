package clients

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/routing/mirror"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// deltaProxy forwards calls to a host, and can drop, repeat or reorder deltas.
type deltaProxy struct {
	donav1.UnimplementedControlPlaneServer
	host    donav1.ControlPlaneClient
	address string

	mu      sync.Mutex
	fault   string                 // applied to the next delta
	held    *donav1.ConfigSnapshot // the delta that "swap" delays
	done    int                    // faults applied
	watches []*donav1.WatchConfigRequest
	applied []*donav1.AppliedConfig
}

func startDeltaProxy(t *testing.T, h *systest.Host) *deltaProxy {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	systest.Must(t, err)
	m := &deltaProxy{host: donav1.NewControlPlaneClient(h.Dial()), address: l.Addr().String()}
	server := grpc.NewServer()
	donav1.RegisterControlPlaneServer(server, m)
	served := make(chan struct{})
	go func() { defer close(served); _ = server.Serve(l) }()
	t.Cleanup(func() { server.Stop(); <-served })
	return m
}

func (m *deltaProxy) ReportStats(ctx context.Context, b *donav1.StatsBatch) (*donav1.ReportAck, error) {
	m.mu.Lock()
	m.applied = append(m.applied, b.Applied...)
	m.mu.Unlock()
	return m.host.ReportStats(ctx, b)
}

func (m *deltaProxy) WatchConfig(req *donav1.WatchConfigRequest, down grpc.ServerStreamingServer[donav1.ConfigSnapshot]) error {
	m.mu.Lock()
	m.watches, m.held = append(m.watches, req), nil
	m.mu.Unlock()
	up, err := m.host.WatchConfig(down.Context(), req)
	if err != nil {
		return err
	}
	for {
		f, err := up.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		for _, f := range m.corrupt(f) {
			if err := down.Send(f); err != nil {
				return err
			}
		}
	}
}

// corrupt returns the frames to send in place of f.
func (m *deltaProxy) corrupt(f *donav1.ConfigSnapshot) []*donav1.ConfigSnapshot {
	m.mu.Lock()
	defer m.mu.Unlock()
	if f.Form != donav1.ConfigSnapshot_FORM_DELTA || m.fault == "" {
		return []*donav1.ConfigSnapshot{f}
	}
	fault := m.fault
	if fault == "swap" && m.held == nil {
		m.held = f
		return nil
	}
	m.fault = ""
	m.done++
	switch fault {
	case "drop":
		return nil
	case "repeat":
		return []*donav1.ConfigSnapshot{f, f}
	}
	return []*donav1.ConfigSnapshot{f, m.held} // swap
}

// mutator makes random changes to every part of the snapshot of the service "web".
type mutator struct {
	t          *testing.T
	ctx        context.Context
	r          *rand.Rand
	api        donav1.ControlPlaneClient
	own        *dona.Client
	registered map[string]*dona.Registration
	flags      map[string]bool
}

func (m *mutator) register(id, variant, region string) {
	r, err := m.own.Register(m.ctx, dona.OwnEndpoint{Service: "web", ID: id, Address: fmt.Sprintf("10.0.%d.1:80", len(m.registered)), Variant: variant, Region: region})
	systest.Must(m.t, err)
	systest.Must(m.t, r.Wait(m.ctx))
	m.registered[id] = r
}

func (m *mutator) setFlag(key string) {
	f := &donav1.FlagRule{Service: "web", Flag: key, RolloutPercent: m.r.Uint32N(101), RolloutVariant: []string{"v1", "v2"}[m.r.IntN(2)], Disabled: m.r.IntN(5) == 0}
	for range m.r.IntN(3) {
		f.Targeting = append(f.Targeting, &donav1.TargetingRule{Attribute: "country", Values: []string{"CH", "用户"}[:1+m.r.IntN(2)], Variant: "v2"})
	}
	_, err := m.api.SetFlag(m.ctx, &donav1.SetFlagRequest{Rule: f})
	systest.Must(m.t, err)
	m.flags[key] = true
}

func (m *mutator) deleteFlag(key string) {
	_, err := m.api.SetFlag(m.ctx, &donav1.SetFlagRequest{Rule: &donav1.FlagRule{Service: "web", Flag: key}, Delete: true})
	systest.Must(m.t, err)
	delete(m.flags, key)
}

func (m *mutator) setRegions(all ...string) {
	req := &donav1.SetServicePolicyRequest{Service: "web", ClearResidency: len(all) == 0}
	if len(all) > 0 {
		req.Residency = &donav1.ResidencyPolicy{AllowedRegions: all, RuleId: fmt.Sprint("r", m.r.IntN(9))}
	}
	_, err := m.api.SetServicePolicy(m.ctx, req)
	systest.Must(m.t, err)
}

// step makes one change.
func (m *mutator) step() {
	key := fmt.Sprint("f", m.r.IntN(4))
	switch m.r.IntN(9) {
	case 0, 1, 2:
		m.setFlag(key)
	case 3:
		if m.flags[key] {
			m.deleteFlag(key)
		}
	case 4:
		m.setRegions([][]string{nil, {"eu"}, {"eu", "us"}}[m.r.IntN(3)]...)
	case 5:
		_, err := m.api.SetServicePolicy(m.ctx, &donav1.SetServicePolicyRequest{Service: "web", Strategy: []string{"round-robin", "random", "consistent-hash", "priority"}[m.r.IntN(4)]})
		systest.Must(m.t, err)
	case 6, 7:
		id := fmt.Sprint("more-", m.r.IntN(4))
		if r := m.registered[id]; r != nil {
			systest.Must(m.t, r.Close(m.ctx))
			delete(m.registered, id)
			return
		}
		m.register(id, []string{"v1", "v2"}[m.r.IntN(2)], []string{"eu", "us"}[m.r.IntN(2)])
	case 8: // change the weights by starting or aborting a rollout; both may be rejected
		if _, err := m.api.StartRollout(m.ctx, &donav1.StartRolloutRequest{Service: "web", CanaryVariant: "v2", StableVariant: "v1", Steps: []uint32{10, 100}, StepSeconds: 60, MaxErrorPercent: 50, MinRequests: 1, Retry: true}); err != nil {
			_, _ = m.api.ControlRollout(m.ctx, &donav1.ControlRolloutRequest{Service: "web", Action: donav1.ControlRolloutRequest_ACTION_ABORT, Reason: "no"})
		}
	}
}

// recordVersions watches with or without deltas until ctx ends, and records each
// version. It reconnects now and then with the version that it has.
func recordVersions(ctx context.Context, t *testing.T, api donav1.ControlPlaneClient, deltas bool, seed uint64) (seen func() map[uint64]*donav1.ConfigSnapshot, count func() int) {
	var mu sync.Mutex
	all, n := map[uint64]*donav1.ConfigSnapshot{}, 0
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		r := rand.New(rand.NewPCG(seed, 3))
		var held *mirror.Snapshot
		for ctx.Err() == nil {
			req := &donav1.WatchConfigRequest{Service: "web", ClientId: fmt.Sprint("v", seed), AcceptDelta: deltas, SupportsPreviews: true}
			if held != nil && deltas {
				sum := held.Checksum()
				req.LastVersion, req.LastChecksum = held.Version(), sum[:]
			}
			watch, leave := context.WithCancel(ctx)
			stream, err := api.WatchConfig(watch, req)
			for frames := 0; err == nil && frames < 10+r.IntN(20); frames++ {
				var f *donav1.ConfigSnapshot
				if f, err = stream.Recv(); err != nil {
					break
				}
				var next *mirror.Snapshot
				switch f.Form {
				case donav1.ConfigSnapshot_FORM_UNCHANGED:
					continue
				case donav1.ConfigSnapshot_FORM_DELTA:
					next, err = held.Apply(f)
				default:
					next, err = mirror.Full(f)
				}
				if err != nil {
					t.Errorf("version %d: %v", f.Version, err)
					break
				}
				held = next
				mu.Lock()
				all[held.Version()] = held.Config()
				if f.Form == donav1.ConfigSnapshot_FORM_DELTA {
					n++
				}
				mu.Unlock()
			}
			leave()
		}
	}()
	return func() map[uint64]*donav1.ConfigSnapshot { <-ended; return all }, func() int { mu.Lock(); defer mu.Unlock(); return n }
}

// For each version of a random history, applying deltas gives the full snapshot, also
// when lists become empty. A client detects a missing, repeated or reordered delta and
// requests a full snapshot.
func TestDeltasComeToTheWhole(t *testing.T) {
	systest.Long(t)
	const steps = 150
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	h := systest.NewHost(t)
	h.Serve()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	own := workload.Client(t, h.GRPC)
	m := &mutator{t: t, ctx: ctx, r: rand.New(rand.NewPCG(seed, 1)), api: donav1.NewControlPlaneClient(h.Dial()), own: own,
		registered: map[string]*dona.Registration{}, flags: map[string]bool{}}
	m.register("a", "v1", "eu")
	m.register("b", "v2", "us")

	proxy := startDeltaProxy(t, h)
	client := workload.Client(t, proxy.address, dona.WithReportInterval(20*time.Millisecond))
	svc := client.Service("web")
	systest.Must(t, svc.Ready(ctx))
	whole, _ := recordVersions(ctx, t, donav1.NewControlPlaneClient(h.Dial()), false, seed)
	built, deltas := recordVersions(ctx, t, donav1.NewControlPlaneClient(h.Dial()), true, seed)

	// awaitSync waits until the client has the host's version.
	awaitSync := func(what string) *donav1.ConfigSnapshot {
		t.Helper()
		var now *donav1.ConfigSnapshot
		systest.Until(t, what, func() bool {
			s, err := m.api.GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"})
			if err != nil {
				return false
			}
			now = s.Config
			st := svc.Status()
			return st.Version == now.Version && !st.Stale
		})
		return now
	}
	checkDecisions := func() {
		t.Helper()
		// Retry, because the host can publish another version meanwhile.
		systest.Until(t, "the client to decide as the full snapshot does", func() bool {
			now := awaitSync("the client to be up to date")
			for range 20 {
				req := dona.Request{Unit: fmt.Sprint("user-", m.r.IntN(1000)), Attributes: []dona.Attribute{dona.String("country", []string{"CH", "SE"}[m.r.IntN(2)])}}
				got, err := svc.Explain(req)
				systest.Must(t, err)
				want, err := dona.Explain(now, req)
				systest.Must(t, err)
				for _, trace := range []*decide.Trace{got, want} { // the choice of endpoint is random
					trace.Result.Endpoint = dona.Endpoint{}
					trace.Stages = slices.DeleteFunc(trace.Stages, func(s decide.Stage) bool { return s.Name == "pick" })
				}
				if !reflect.DeepEqual(got, want) {
					return false
				}
			}
			return true
		})
	}
	for n := range steps {
		m.step()
		_ = backoff.Sleep(ctx, time.Duration(m.r.IntN(60))*time.Millisecond) // so that changes are not all coalesced
		if n%25 == 24 {
			checkDecisions()
		}
	}
	// Empty every list that can be empty.
	for key := range m.flags {
		m.deleteFlag(key)
	}
	m.setRegions()
	for _, id := range slices.Sorted(maps.Keys(m.registered)) {
		systest.Must(m.t, m.registered[id].Close(ctx))
		delete(m.registered, id)
	}
	systest.Until(t, "nothing is left", func() bool {
		now := awaitSync("the client to be up to date")
		return len(now.Flags) == 0 && now.Residency == nil && len(now.Endpoints) == 0 && svc.Status().Endpoints == 0
	})
	m.register("a", "v1", "eu")
	m.register("b", "v2", "us")
	m.setFlag("f0")
	checkDecisions()

	// Faults that TCP cannot cause.
	for _, fault := range []string{"drop", "repeat", "swap"} {
		awaitSync("the client to be up to date")
		proxy.mu.Lock()
		watches, rejections, done := len(proxy.watches), len(proxy.applied), proxy.done
		proxy.fault = fault
		proxy.mu.Unlock()
		systest.Until(t, "the client to request a full snapshot after "+fault, func() bool {
			m.setFlag("f1")
			_ = backoff.Sleep(ctx, 50*time.Millisecond)
			proxy.mu.Lock()
			defer proxy.mu.Unlock()
			rejected := slices.ContainsFunc(proxy.applied[rejections:], func(a *donav1.AppliedConfig) bool { return a.RejectedReason != "" })
			resynced := slices.ContainsFunc(proxy.watches[watches:], func(w *donav1.WatchConfigRequest) bool { return w.LastVersion == 0 })
			return rejected && resynced && proxy.done > done
		})
		checkDecisions()
	}

	cancel()
	sent, made := whole(), built()
	both := 0
	for version, want := range sent {
		got := made[version]
		if got == nil {
			continue
		}
		both++
		want, got := proto.CloneOf(want), proto.CloneOf(got)
		want.Form, got.Form = 0, 0
		if !proto.Equal(got, want) {
			t.Errorf("version %d by deltas is %v\nand whole %v", version, got, want)
		}
	}
	t.Logf("%d versions by deltas, %d whole, %d both ways; %d deltas", len(made), len(sent), both, deltas())
	if both < 10 || deltas() < 10 {
		t.Error("too little was compared")
	}
}
