package api

import (
	"context"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/api/admission"
	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/api/xds"
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/delivery"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/plugins/evaluation"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/denials"
	"github.com/dodona-project/dodona/host/service/people"
	"github.com/dodona-project/dodona/host/service/reports"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/snapshot"
	"github.com/dodona-project/dodona/host/snapshot/watchers"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/person"
	"github.com/dodona-project/dodona/plugins"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// ControlPlane serves dona.v1.ControlPlane. Its fields are set once, before the
// server starts.
type ControlPlane struct {
	donav1.UnimplementedControlPlaneServer

	// Redact removes secrets from a policy for display. Optional.
	Redact func(*donav1.ServicePolicy) *donav1.ServicePolicy
	// RedactConfig does the same for one plugin's configuration. Optional.
	RedactConfig func(plugins.ID, *structpb.Struct) *structpb.Struct
	// Alarms returns this host's alarms by source. Optional.
	Alarms func() map[string][]string
	// Evaluations runs checks without a rollout. Optional.
	Evaluations *evaluation.Service
	// Watchers remembers the callers that stops and drains wait for. Optional.
	Watchers *watchers.Roster
	// Presence records where the callers are. Optional.
	Presence *callerledger.Tracker
	// Denials finds the callers that get no endpoint. Optional.
	Denials *denials.Monitor
	// People audits the people that endpoints have admitted. Optional.
	People *people.Recorder
	// KeptRules returns this host's copy of a record with rules. Optional.
	KeptRules func(key string) []*rules.Rule
	// TempDir has the files of reports while they are downloaded. Empty = the system's directory.
	TempDir string
	// RecordLosses audits what the store has lost, if that is not done yet. Optional.
	RecordLosses func(context.Context) error

	Store    store.Store
	Audit    *audit.Log
	Plane    *service.Plane
	Reports  *service.Reports
	Sessions *session.Registry
	Feeds    *snapshot.Feeds
	Rollouts *rollout.Controller
	Delivery *delivery.Controller
	Attester *audit.Attester
	Checks   Checks
	Strategy service.PluginCheck // judges a strategy plugin's name and config
	Probe    service.PluginCheck // judges a probe plugin's name and config
	Wall     Clock
	Stopping <-chan struct{} // closed when streams have to move to another host

	// ConfiguredServer reports whether a deployer may send a provider's queries to a URL.
	// If it is nil, no URL is allowed.
	ConfiguredServer func(provider, url string) bool

	watches  watches
	sharings lastRead[sharing.Access]
	ports    lastRead[connections.PortRules]
	ingress  ingressFeed
	xds      xds.Server
}

// Checks knows the health of what is checked.
type Checks interface {
	// Status is nil when nothing of the scope is checked.
	Status(tx store.ReadTx, plane, scope string) (*donav1.CheckStatus, error)
}

// WatchConfig streams a service's snapshots.
func (s *ControlPlane) WatchConfig(req *donav1.WatchConfigRequest, stream donav1.ControlPlane_WatchConfigServer) error {
	if err := checkWatch(req); err != nil {
		return err
	}
	ctx, leave, err := s.admitWatch(stream.Context(), req)
	if err != nil {
		return err
	}
	defer leave()
	s.noteEpoch(ctx, req.Service)
	client := reporter(ctx).Name(req.ClientId)
	origin := originOf(ctx, req.CallerRegion)
	view, withoutMTLS := service.CallerView(origin.Region, origin.IP), !supportsMTLS(ctx, req)
	if withoutMTLS {
		view = service.PlaintextView(view)
	}
	sub, err := s.Feeds.Subscribe(req.Service, snapshot.Watcher{
		Client: client, LastVersion: req.LastVersion, LastChecksum: req.LastChecksum, AcceptDelta: req.AcceptDelta,
		View: flagView(ctx, req, view), Suffix: service.CallerSuffix(origin.Region, origin.IP),
	})
	if err != nil {
		return err
	}
	caller := callerledger.Client{Origin: origin, Name: client, Service: req.CallerService}
	caller.Listener, caller.SendsAccount = reporter(ctx).Name(req.ListenerId), req.SendsAccount
	caller.SilentSince = func() time.Time { return admission.SilentSince(stream.Context()) }
	caller.WithoutMTLS = withoutMTLS
	depart := s.Presence.Join(caller, req.Service, req.LastVersion)
	listener := listenerOf(ctx, req)
	listed := &listedWatch{Sender: stream, join: func() func(bool) {
		leave := s.Watchers.Join(req.Service, client, listener, req.LastVersion)
		s.Watchers.SetSupportsPreviews(req.Service, client, req.SupportsPreviews)
		return leave
	}}
	listed.sending = func(version uint64) {
		s.Presence.Sending(caller, req.Service, version)
		if req.LastVersion == 0 || req.LastVersion == version { // it has no earlier primary
			s.Presence.ConfirmPrimary(caller, req.Service, primaryEpoch(s.Feeds, req.Service, version))
		}
	}
	err = shutOut(ctx, s.Feeds.Serve(ctx, listed, sub))
	closedByClient := admission.EndedByClient(stream.Context())
	listed.end(closedByClient || refusal.Is(err, refusal.Denied))
	depart(closedByClient)
	return err
}

// listenerOf qualifies a proxy's listener with its identity and IP address, because cloned
// machines and containers can send the same ID. It is empty for other callers.
func listenerOf(ctx context.Context, req *donav1.WatchConfigRequest) string {
	p, found := peer.FromContext(ctx)
	if !found || req.ListenerId == "" {
		return ""
	}
	ip, _, _ := net.SplitHostPort(p.Addr.String()) // empty unless the connection uses IP
	return ip + " " + reporter(ctx).Name(req.ListenerId)
}

// listedWatch joins the roster of callers with its first frame. After a restart or failover that
// frame can be delayed for the whole restart grace, and until then the caller is still missing.
type listedWatch struct {
	snapshot.Sender
	join  func() (leave func(closedByClient bool))
	once  sync.Once
	leave func(closedByClient bool) // nil unless it has joined

	sending    func(version uint64) // called for the first frame that has a version
	hasVersion bool
}

func (w *listedWatch) SendMsg(m any) error {
	w.once.Do(func() { w.leave = w.join() })
	if frame, isFrame := m.(*snapshot.Frame); isFrame && !w.hasVersion && frame.Version != 0 {
		w.hasVersion = true
		w.sending(frame.Version)
	}
	return w.Sender.SendMsg(m)
}

func (w *listedWatch) end(closedByClient bool) {
	w.once.Do(func() {}) // a send can outlive the watch, and must not join then
	if w.leave != nil {
		w.leave(closedByClient)
	}
}

func checkWatch(req *donav1.WatchConfigRequest) error {
	if err := refusal.Check("service", limits.Service(req.Service)); err != nil {
		return err
	}
	if req.ClientId != "" {
		if err := refusal.Check("client_id", limits.ID(req.ClientId)); err != nil {
			return err
		}
	}
	if req.ListenerId != "" {
		if err := refusal.Check("listener_id", limits.ID(req.ListenerId)); err != nil {
			return err
		}
	}
	if n := len(req.LastChecksum); n != 0 && n != 32 {
		return refusal.Field("last_checksum", "must be empty or 32 bytes, got %d", n)
	}
	if req.CallerService != "" {
		if err := refusal.Check("caller_service", person.CheckOr(req.CallerService, limits.Service)); err != nil {
			return err
		}
	}
	return refusal.Check("caller_region", limits.OptionalName(req.CallerRegion))
}

// ReportStats counts a batch once and answers when its audits are durable. A workload
// or person reports only their own calls.
func (s *ControlPlane) ReportStats(ctx context.Context, batch *donav1.StatsBatch) (*donav1.ReportAck, error) {
	if err := service.CheckBatch(batch); err != nil {
		return nil, err
	}
	by := reporter(ctx)
	for i, c := range batch.Calls {
		named := c.GetCallerService()
		if by.Service != "" && named != "" && named != by.Service {
			return nil, refusal.New(refusal.Denied, "calls[%d].caller_service does not match the caller's identity", i)
		}
	}
	if batch.CallerRegion != nil {
		ctx = reports.WithOrigin(ctx, originOf(ctx, *batch.CallerRegion))
	} else if origin, found := s.Presence.Find(by.Name(batch.ReporterId)); found {
		ctx = reports.WithOrigin(ctx, origin)
	}
	ack, applied, err := s.Reports.Take(ctx, by, batch)
	if err != nil {
		return nil, err
	}
	for _, a := range applied {
		s.Feeds.AppliedBusy(a.Service, by.Name(batch.ReporterId), a.Version, a.RejectedReason, busyEndpoints(a))
		if a.RejectedReason == "" {
			s.Watchers.Confirm(a.Service, by.Name(batch.ReporterId), a.Version)
			caller := callerledger.Client{Name: by.Name(batch.ReporterId)}
			s.Presence.Confirm(caller, a.Service, a.Version)
			s.confirmPrimary(ctx, caller, a)
		}
	}
	return ack, nil
}

// reporter is the caller as one that watches and reports.
func reporter(ctx context.Context) service.Reporter {
	return service.Reporter{Actor: actor(ctx), Service: authz.FromContext(ctx).Name()}
}

// SetFlag sets or deletes a flag.
func (s *ControlPlane) SetFlag(ctx context.Context, req *donav1.SetFlagRequest) (*donav1.Empty, error) {
	return &donav1.Empty{}, s.Plane.Flags.Set(ctx, actor(ctx), req)
}

// SetServicePolicy changes residency, strategy and probe.
func (s *ControlPlane) SetServicePolicy(ctx context.Context, req *donav1.SetServicePolicyRequest) (*donav1.Empty, error) {
	if err := s.authorizePaths(ctx, req); err != nil {
		return nil, err
	}
	ctx = service.WithAdmin(ctx, authz.FromContext(ctx).HasRole(authz.Admin))
	checkedLater := func(context.Context, string, *structpb.Struct) error { return nil } // no transaction waits for a plugin
	try := func(p *service.Plane) error { return p.SetPolicy(ctx, actor(ctx), req, checkedLater, checkedLater) }
	if err := s.checkCutOff(ctx, req, try); err != nil {
		return nil, err
	}
	req.Force = false // it is no setting
	return &donav1.Empty{}, s.Plane.SetPolicy(ctx, actor(ctx), req, s.Strategy, s.Probe)
}

// StartRollout starts a canary.
func (s *ControlPlane) StartRollout(ctx context.Context, req *donav1.StartRolloutRequest) (*donav1.Empty, error) {
	req, err := s.resolveRollout(ctx, req.Service, req)
	if err != nil {
		return nil, err
	}
	return &donav1.Empty{}, s.Rollouts.Start(ctx, actor(ctx), req)
}

// ControlRollout pauses, resumes, promotes or aborts a rollout, or lifts a
// quarantine.
func (s *ControlPlane) ControlRollout(ctx context.Context, req *donav1.ControlRolloutRequest) (*donav1.RolloutStatus, error) {
	return s.Rollouts.Control(ctx, actor(ctx), req)
}
