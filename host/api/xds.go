package api

import (
	"cmp"
	"context"
	"errors"
	"io"
	"path"
	"slices"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	loadv3 "github.com/envoyproxy/go-control-plane/envoy/service/load_stats/v3"
	"github.com/hashicorp/go-hclog"
	"golang.org/x/time/rate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/host/api/admission"
	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/api/xds"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/denials"
	"github.com/dodona-project/dodona/host/service/reports"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	adsMethod = discoveryv3.AggregatedDiscoveryService_StreamAggregatedResources_FullMethodName
	lrsMethod = loadv3.LoadReportingService_StreamLoadStats_FullMethodName

	// xdsAuditInterval is how often the identities of the connected xDS clients are sampled for
	// the audit summaries, because those clients report no decisions.
	xdsAuditInterval = 5 * time.Second
	loadReportRate   = 10 // per second and stream
)

// registerXDS registers ADS, without its incremental variant, and LRS. s is nil while the
// host waits for its store; the guard then rejects the calls.
func registerXDS(server *grpc.Server, s *ControlPlane) {
	for method, serve := range map[string]func(context.Context, grpc.ServerStream) error{adsMethod: s.serveADS, lrsMethod: s.serveLRS} {
		handler := func(_ any, stream grpc.ServerStream) error {
			ctx, stop := context.WithCancelCause(stream.Context())
			defer stop(nil)
			go func() {
				select {
				case <-s.Stopping:
					stop(errStopping)
				case <-ctx.Done():
				}
			}()
			// The agent's relay waits for the headers before it commits to this host.
			if err := stream.SendHeader(nil); err != nil {
				return err
			}
			if err := serve(ctx, stream); !errors.Is(err, io.EOF) {
				return err
			}
			return nil
		}
		server.RegisterService(&grpc.ServiceDesc{ServiceName: path.Dir(method[1:]), Streams: []grpc.StreamDesc{
			{StreamName: path.Base(method), Handler: handler, ServerStreams: true, ClientStreams: true},
		}}, nil)
	}
}

// xdsCodec sends the shared parts of an xDS response without copying them.
type xdsCodec struct{ encoding.CodecV2 }

func (c xdsCodec) Marshal(v any) (mem.BufferSlice, error) {
	response, ok := v.(xds.Response)
	if !ok {
		return c.CodecV2.Marshal(v)
	}
	parts := make(mem.BufferSlice, len(response))
	for i, part := range response {
		parts[i] = mem.SliceBuffer(part)
	}
	return parts, nil
}

// checkNode validates the fields that correspond to caller_service and caller_region.
func checkNode(ctx context.Context, node *corev3.Node) error {
	if node == nil {
		return refusal.Field("node", "is required in the first request")
	}
	if node.Cluster != "" {
		if err := authz.FromContext(ctx).CheckName(identity.Service, "node.cluster", node.Cluster); err != nil {
			return err
		}
	}
	return refusal.Check("node.locality.region", limits.OptionalName(node.Locality.GetRegion()))
}

func (s *ControlPlane) serveADS(ctx context.Context, stream grpc.ServerStream) error {
	first := &discoveryv3.DiscoveryRequest{}
	if err := admission.Receive(ctx, stream.RecvMsg, first); err != nil {
		return err
	}
	if err := checkNode(ctx, first.Node); err != nil {
		return err
	}
	caller, region := first.Node.Cluster, first.Node.Locality.GetRegion()
	origin := originOf(ctx, region)
	client := callerledger.Client{Origin: origin, Kind: callerledger.XDS, Name: first.Node.Id, Service: xdsService(ctx, first.Node)}
	client.WithoutMTLS = true
	client.SilentSince = func() time.Time { return admission.SilentSince(ctx) }
	return s.xds.Serve(ctx, xds.Client{
		Presence: s.Presence, Caller: client,
		Stream: stream, Feeds: s.Feeds, Watchers: s.Watchers, Actor: actor(ctx), View: service.PlaintextView(service.CallerView(origin.Region, origin.IP)),
		Region: service.CallerRegion(origin.Region, origin.IP),
		Authorize: func(ctx context.Context, name string, watch func(context.Context) error, deny func()) error {
			return s.whileShared(ctx, &donav1.WatchConfigRequest{Service: name, CallerService: caller, CallerRegion: region}, watch, deny)
		},
		Record: func(ctx context.Context, c xds.Caller) {
			// A store outage must not stop routing. AuditXDSCallers retries.
			_ = s.Plane.RecordXDSCallers(ctx, map[string][]string{c.Service: {c.Actor}})
		},
		Revoked: func() bool { return errors.Is(context.Cause(ctx), admission.ErrRevoked) },
		Closed:  func() bool { return admission.EndedByClient(ctx) },
	}, first)
}

// xdsService returns the service of an xDS client, or "" if its node has no valid name.
func xdsService(ctx context.Context, node *corev3.Node) string {
	name := cmp.Or(reporter(ctx).Service, node.Cluster)
	if limits.Service(name) != nil {
		return ""
	}
	return name
}

// whileShared runs watch whenever the service is shared with the caller, and deny whenever
// it is not. Closing the stream instead would leave the client with its last endpoints.
func (s *ControlPlane) whileShared(ctx context.Context, req *donav1.WatchConfigRequest, watch func(context.Context) error, deny func()) error {
	var denied bool
	attempt := func() error {
		ctx, leave, err := s.admitWatch(ctx, req)
		if err != nil {
			return err
		}
		defer leave()
		denied = false
		return shutOut(ctx, watch(ctx))
	}
	var changed <-chan struct{}
	for {
		if err := attempt(); !refusal.Is(err, refusal.Denied) {
			return err
		}
		if !denied {
			denied = true
			deny()
		}
		if changed == nil { // check again, in case the rule changed before this subscription
			changed = s.Store.Watch(ctx, sharing.Key(req.Service))
			continue
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(denials.RepeatInterval):
		case _, open := <-changed:
			if !open {
				return errStopping
			}
		}
	}
}

// serveLRS counts load reports like the calls in ReportStats, under the same sharing rules.
func (s *ControlPlane) serveLRS(ctx context.Context, stream grpc.ServerStream) error {
	req := &loadv3.LoadStatsRequest{}
	if err := admission.Receive(ctx, stream.RecvMsg, req); err != nil {
		return err
	}
	if err := checkNode(ctx, req.Node); err != nil {
		return err
	}
	ctx = reports.WithOrigin(ctx, originOf(ctx, req.Node.Locality.GetRegion()))
	zone := req.Node.Locality.GetZone()
	if limits.OptionalName(zone) != nil { // xDS allows any string, but no endpoint can be in such a zone
		zone = ""
	}
	if err := stream.SendMsg(&loadv3.LoadStatsResponse{SendAllClusters: true, LoadReportingInterval: durationpb.New(xds.LoadInterval)}); err != nil {
		return err
	}
	pace := rate.NewLimiter(loadReportRate, loadReportRate)
	for first := true; ; first = false {
		if err := admission.Receive(ctx, stream.RecvMsg, req); err != nil {
			return err
		}
		for calls := range slices.Chunk(xds.Outcomes(req.ClusterStats, s.Wall(), first), limits.StatsItems) {
			// Ending the stream loses this report, but lets the client try another host.
			if _, _, err := s.Reports.Take(ctx, reporter(ctx), &donav1.StatsBatch{Calls: calls, CallerZone: zone}); err != nil {
				return err
			}
		}
		if err := pace.Wait(ctx); err != nil {
			return err
		}
	}
}

// addXDSStatus warns only about services with xDS clients. Load reports reveal those
// that are connected to other hosts.
func (s *ControlPlane) addXDSStatus(reply *donav1.StatusReply, built *service.Snapshot) {
	reply.Watchers.XdsClients = uint32(s.xds.Clients(built.Config.Service))
	if reply.Watchers.XdsClients > 0 || slices.ContainsFunc(reply.Stats, func(v *donav1.VariantStats) bool { return v.LoadReported > 0 }) {
		reply.Warnings = append(reply.Warnings, xds.Warnings(built.Config)...)
	}
}

// AuditXDSCallers keeps this host's xDS callers in every audit summary until ctx ends.
func (s *ControlPlane) AuditXDSCallers(ctx context.Context, log hclog.Logger) error {
	tick := time.NewTicker(xdsAuditInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		err := s.xds.RecordCallers(func(actors map[string][]string) error { return s.Plane.RecordXDSCallers(ctx, actors) })
		if err != nil && ctx.Err() == nil {
			log.Warn("cannot audit xDS callers; retrying", "error", err)
		}
	}
}
