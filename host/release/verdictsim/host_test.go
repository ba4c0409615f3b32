package verdictsim

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal"
	"github.com/dodona-project/dodona/builtin/analysis/sequential"
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/reports"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	web, stable, canary = "web", "v1", "v2"
	fixedGate           = "fixed"
)

// defaultRollout has a gate's default settings.
func defaultRollout(gate string) *donav1.StartRolloutRequest {
	r := &donav1.StartRolloutRequest{Service: web, StableVariant: stable, CanaryVariant: canary, Gate: gate}
	r = limits.ResolveRollout(nil, limits.Override(r, limits.GateField))
	if gate == fixedGate {
		r.Gate = limits.ThresholdGate
		r.MaxErrorPercent, r.MinRequests, r.StepSeconds = 100, 1, 60
		r.Analysis = []*donav1.AnalysisQuery{{Name: fixedGate, Provider: fixedGate, NoMaxValue: true}}
	}
	return r
}

// analyzer calls the plugins without their processes.
type analyzer struct{ application http.RoundTripper }

func (analyzer) Validate(context.Context, string, *structpb.Struct) (bool, error) { return true, nil }

func (a analyzer) Evaluate(ctx context.Context, provider string, req *pluginv1.EvaluateRequest) (m rollout.Measurement, err error) {
	var reply *pluginv1.EvaluateReply
	switch provider {
	case comparegate.Provider:
		reply, err = comparison.Evaluate(ctx, req)
	case rehearse.Provider:
		reply = rehearsal.Run(ctx, rehearsal.Options{Transport: a.application}, req).Reply
	case sequential.Name:
		reply = sequential.Evaluate(sequential.Config{Limit: req.Query.Config.Fields["limit"].GetNumberValue()}, req)
	default:
		reply = fixedThresholds(req)
	}
	return rollout.Measurement{
		Verdict: rollout.Verdict(reply.GetVerdict()), Detail: reply.GetDetail(), Evidence: reply.GetEvidence(), State: reply.GetState(),
		Value: reply.GetValue(), HasValue: provider == rehearse.Provider && reply.GetHasValue(), Differences: reply.GetDifferences(),
	}, err
}

// fixedThresholds requires 99% success and a p99 of 500 ms at the end of each one-minute step.
func fixedThresholds(req *pluginv1.EvaluateRequest) *pluginv1.EvaluateReply {
	w := req.Canary
	slow := w.Requests
	if i, _ := slices.BinarySearch(w.UpperUs, 500_000); i > 0 {
		slow -= w.Counts[i-1]
	}
	if time.Since(req.StepStartedAt.AsTime()) >= time.Minute && 100*max(w.Errors, slow) > w.Requests {
		return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_BREACH}
	}
	return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_PASS}
}

// host serves the real service plane and rollout controller to the proxies, in memory.
type host struct {
	donav1.UnimplementedControlPlaneServer
	rollouts *rollout.Controller
	t        *testing.T
	store    store.Store
	plane    *service.Plane
	reports  *service.Reports
	batches  atomic.Int64
	listener *bufconn.Listener
	server   *grpc.Server
	edit     func(*donav1.CallOutcome) // imitates another kind of caller; may be nil

	regions sync.Map // of the callers, by ID

	mu          sync.Mutex
	transitions []rollout.Transition
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newHost(t *testing.T, edit func(*donav1.CallOutcome), plugins rollout.Analyzer) *host {
	h := &host{t: t, store: embedded.OpenMemory(embedded.Options{}), listener: bufconn.Listen(1 << 16), edit: edit}
	log := audit.New("example.org")
	h.plane = service.New(h.store, log, "simulated")
	notifier := newNotifier(t, h.store)
	h.rollouts = rollout.New(rollout.Options{Store: h.store, Service: h.plane, Audit: log, Analyzer: plugins, HostID: "simulated",
		Changed: func(tx store.Tx, change rollout.Transition) error {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.transitions = append(h.transitions, change)
			return notifier.RolloutChanged(tx, change)
		}})
	notifier.Releases = h.rollouts
	h.reports = service.NewReports(h.plane, h.rollouts, time.Now, nil)
	h.setHealthy(stable, true)
	h.setHealthy(canary, true)
	server := grpc.NewServer(grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second}))
	h.server = server
	donav1.RegisterControlPlaneServer(server, h)
	var running sync.WaitGroup
	running.Go(func() { _ = server.Serve(h.listener) })
	running.Go(func() { _ = h.reports.Run(t.Context()) })
	running.Go(func() { _ = h.rollouts.Run(t.Context()) })
	running.Go(func() { notifier.WatchAlarms(t.Context()) })
	t.Cleanup(func() {
		server.Stop()
		running.Wait()
		must(t, h.store.Close())
	})
	return h
}

// setHealthy registers or updates a variant's endpoint.
func (h *host) setHealthy(variant string, healthy bool) {
	beat := &donav1.EndpointHeartbeat{EndpointId: variant, Address: variant + ":80", Variant: variant, Region: "eu", Draining: !healthy, Failed: !healthy}
	h.register(beat)
}

// addEndpoint registers a further endpoint of a variant.
func (h *host) addEndpoint(variant string, number int) {
	h.register(&donav1.EndpointHeartbeat{EndpointId: fmt.Sprint(variant, "-", number), Address: fmt.Sprint(variant, ":", 80+number), Variant: variant, Region: "eu"})
}

func (h *host) register(beat *donav1.EndpointHeartbeat) {
	must(h.t, h.store.Update(h.t.Context(), store.Soft, func(tx store.Tx) error {
		return h.plane.Registered(tx, &statev1.Lease{Scope: web, Id: beat.EndpointId}, nil, beat)
	}))
}

func (h *host) dial(ctx context.Context, _ string) (net.Conn, error) {
	return h.listener.DialContext(ctx)
}

func (h *host) WatchConfig(req *donav1.WatchConfigRequest, stream donav1.ControlPlane_WatchConfigServer) error {
	ctx := stream.Context()
	h.regions.Store(req.ClientId, req.CallerRegion)
	changed := h.store.Watch(ctx, h.plane.Source().Prefix(web))
	for sent := uint64(0); ctx.Err() == nil; {
		var snapshot *service.Snapshot
		err := h.store.View(ctx, func(tx store.ReadTx) (err error) {
			snapshot, err = h.plane.Build(tx, web, nil)
			return err
		})
		if err == nil {
			snapshot = snapshot.ForCaller(req.CallerRegion, netip.Addr{})
		}
		if err == nil && snapshot.Config.Version != sent {
			sent, err = snapshot.Config.Version, stream.Send(snapshot.Config)
		}
		if err != nil {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return nil
}

func (h *host) ReportStats(ctx context.Context, batch *donav1.StatsBatch) (*donav1.ReportAck, error) {
	h.batches.Add(1)
	if h.edit != nil {
		for _, call := range batch.Calls {
			h.edit(call)
		}
	}
	if region, found := h.regions.Load(batch.ReporterId); found {
		ctx = reports.WithOrigin(ctx, callerledger.Origin{Region: region.(string)})
	}
	ack, _, err := h.reports.Take(ctx, service.Reporter{}, batch)
	return ack, err
}

// latest returns the newest transition.
func (h *host) latest() rollout.Transition {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.transitions[len(h.transitions)-1]
}

func (h *host) count(event rollout.Event) (n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, change := range h.transitions {
		if change.Event == event {
			n++
		}
	}
	return n
}

func (h *host) detail() (d *donav1.RolloutDetail) {
	must(h.t, h.store.View(h.t.Context(), func(tx store.ReadTx) (err error) {
		d, err = h.rollouts.Detail(tx, web, "")
		return err
	}))
	return d
}

func (h *host) summary() (s *donav1.ReleaseSummary) {
	must(h.t, h.store.View(h.t.Context(), func(tx store.ReadTx) error {
		status, err := h.rollouts.Status(tx, web)
		s = status.GetSummary()
		return err
	}))
	return s
}

// alarmTexts returns the parts of the service's alarm.
func (h *host) alarmTexts() (texts []string) {
	for _, incident := range h.rollouts.Incidents() {
		texts = append(texts, incident.Texts...)
	}
	return texts
}
