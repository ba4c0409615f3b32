// Package api implements the host's RPC handlers. Package host calls [NewEdge], which
// registers them on a gRPC server and an HTTP handler.
//
// Before a handler runs, package admission authenticates the caller and enforces the
// method's rule in [Policy]. A handler validates the request, checks that it concerns the
// caller's own objects, and calls the package that owns the data. Package rpcstatus
// converts its error to a status.
package api

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/stats"

	"github.com/dodona-project/dodona/host/api/admission"
	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/api/httpapi"
	"github.com/dodona-project/dodona/host/api/ofrep"
	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/identity/access"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/pool/members"
	"github.com/dodona-project/dodona/host/snapshot"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Options configures an [Edge]. Set exactly one of Identity, Dev and Plaintext.
type Options struct {
	ControlPlane *ControlPlane        // nil while the host waits for its store and serves only HostAdmin and health
	Checkers     *CheckerControlPlane // nil if ControlPlane is
	Workers      *WorkerControlPlane  // nil if ControlPlane is
	PoolAdmin    *PoolAdmin           // nil if ControlPlane is
	HostAdmin    *HostAdmin
	Health       *health.Server
	Dev          bool                 // callers need no credential and act as DevActor; listen only on loopback
	Plaintext    bool                 // callers need no credential and act as PlaintextActor; dev-only methods are denied
	Identity     Identity             // enables mTLS
	TrustDomain  spiffeid.TrustDomain // required of client certificates
	Environment  string               // required of workers and checkers; empty = that of the first one
	Published    Environment          // that of the published configuration, which overrides Environment; may be nil
	Caps         Caps
	Bounds       Bounds
	Memory       func() (used, limit uint64) // for load shedding; nil disables it
	Logger       hclog.Logger
	Registerer   prometheus.Registerer
	Calls        stats.Handler       // traces every call; may be nil
	Interceptors []grpc.ServerOption // additional options; chained interceptors run after admission
	SendTimeout  time.Duration       // closes a stream, other than a snapshot feed, whose send blocks this long; 0 = 10 s
	Reauthorise  time.Duration       // interval between checks of an open connection's certificate; 0 = 30 min
	Revocations  Revocations         // nil = no certificate is revoked
	Roles        *access.Mapping     // nil = only Dodona's own ID paths have roles
	Monitor      *cluster.Monitor    // optional

	OnCertificate func(*x509.Certificate) // gets a gRPC client's verified certificate before its first call; optional
	Alarms        *alarm.Set              // gets the clients with an unsupported version; may be nil
}

// Edge is the host's API on all transports, with shared limits and metrics.
type Edge struct {
	GRPC *grpc.Server
	HTTP http.Handler // the operator RPCs, at /<service>/<method>

	web *httpapi.Handler
}

// New returns the gRPC server of a new [Edge].
func New(o Options) (*grpc.Server, error) {
	e, err := NewEdge(o)
	if err != nil {
		return nil, err
	}
	return e.GRPC, nil
}

// NewEdge registers every service behind the same checks.
func NewEdge(o Options) (*Edge, error) {
	if (o.Identity == nil) != (o.Dev || o.Plaintext) {
		return nil, errors.New("api: exactly one of Identity, Dev and Plaintext must be set")
	}
	tokens := access.NewTokens(o.HostAdmin.Actions, o.HostAdmin.Audit)
	o.HostAdmin.tokens = tokens
	environments := members.NewEnvironments(o.HostAdmin.Store, o.Alarms, o.Logger)
	guard, err := admission.New(admission.Options{
		Dev: o.Dev, Plaintext: o.Plaintext, Identity: o.Identity, TrustDomain: o.TrustDomain,
		Roles: o.Roles, Revocations: o.Revocations, Reauthorise: o.Reauthorise, Tokens: tokens,
		Policy: ruleFor, WaitingForStore: o.ControlPlane == nil, Monitor: o.Monitor, OnCertificate: o.OnCertificate,
		OnBacklog: func() {
			if o.ControlPlane != nil && o.ControlPlane.Sessions != nil {
				o.ControlPlane.Sessions.AwaitReconnects()
			}
		},
		Environment: o.Environment, Published: o.Published, Members: environments, Version: o.HostAdmin.Version, Alarms: o.Alarms,
		Caps: o.Caps, Bounds: o.Bounds, SendTimeout: o.SendTimeout, Memory: o.Memory,
		Codec: xdsCodec{snapshot.Codec()}, Logger: o.Logger, Registerer: o.Registerer,
	})
	if err != nil {
		return nil, fmt.Errorf("api: %w", err)
	}
	options := guard.ServerOptions()
	if o.Calls != nil {
		options = append(options, grpc.StatsHandler(o.Calls))
	}
	server := grpc.NewServer(append(options, o.Interceptors...)...)
	web := httpapi.New(guard, o.Calls)
	both := bothTransports{server, web}
	if o.ControlPlane != nil {
		donav1.RegisterControlPlaneServer(both, o.ControlPlane)
		controlplanev1.RegisterCheckerControlPlaneServer(server, o.Checkers)
		controlplanev1.RegisterWorkerControlPlaneServer(server, o.Workers)
		controlplanev1.RegisterPoolAdminServer(both, o.PoolAdmin)
	} else { // the guard rejects their calls
		donav1.RegisterControlPlaneServer(both, donav1.UnimplementedControlPlaneServer{})
		controlplanev1.RegisterCheckerControlPlaneServer(server, controlplanev1.UnimplementedCheckerControlPlaneServer{})
		controlplanev1.RegisterWorkerControlPlaneServer(server, controlplanev1.UnimplementedWorkerControlPlaneServer{})
		controlplanev1.RegisterPoolAdminServer(both, controlplanev1.UnimplementedPoolAdminServer{})
	}
	controlplanev1.RegisterPoolTrafficServer(both, newPoolTrafficServer(o.PoolAdmin))
	controlplanev1.RegisterMembersServer(both, newMembersServer(o.HostAdmin))
	donav1.RegisterInsightsServer(both, &insightsServer{c: o.ControlPlane})
	donav1.RegisterFlagsServer(both, &flagsServer{c: o.ControlPlane})
	donav1.RegisterDeclarativeServer(both, newDeclarativeServer(o.ControlPlane))
	donav1.RegisterEvaluationsServer(both, newEvaluationsServer(o.ControlPlane))
	donav1.RegisterEndpointSyncServer(both, &syncServer{c: o.ControlPlane})
	donav1.RegisterVariantsServer(both, &variantsServer{c: o.ControlPlane})
	donav1.RegisterReleaseTestsServer(server, &releaseTestsServer{c: o.ControlPlane, host: o.HostAdmin})
	donav1.RegisterPreviewsServer(both, &previewsServer{c: o.ControlPlane})
	donav1.RegisterRegionsServer(both, &regionsServer{c: o.ControlPlane})
	donav1.RegisterResidencyReportsServer(both, &reportsServer{c: o.ControlPlane})
	donav1.RegisterCallersServer(both, &callersServer{c: o.ControlPlane})
	donav1.RegisterSharingServer(both, newSharingServer(o.ControlPlane, o.Revocations))
	registerXDS(server, o.ControlPlane)
	donav1.RegisterHostAdminServer(both, o.HostAdmin)
	donav1.RegisterClusterPluginsServer(both, newClusterPluginServer(o.HostAdmin))
	donav1.RegisterAccessServer(both, &accessServer{tokens: tokens})
	donav1.RegisterIdentityServer(server, &renewals{host: o.HostAdmin})
	grpc_health_v1.RegisterHealthServer(server, o.Health)
	if o.Dev {
		reflection.Register(server)
	}
	return &Edge{GRPC: server, HTTP: web, web: web}, nil
}

// ProtectMetrics admits only admins and viewers, because metrics describe every
// service. Load shedding does not apply.
func (e *Edge) ProtectMetrics(next http.Handler) http.Handler { return e.web.ProtectMetrics(next) }

// AdmitREST authenticates and limits a request to the /v1 routes; see rest.Options.Admit.
func (e *Edge) AdmitREST(r *http.Request, method, tokenActor string, call func(ctx context.Context, actor string) error) error {
	return e.web.AdmitREST(r, method, tokenActor, call)
}

// OFREP returns the handler for remote flag evaluation; see [httpapi.Handler.OFREP].
func (e *Edge) OFREP(flags *ofrep.Evaluator, sameOrigin func(http.HandlerFunc) http.HandlerFunc) http.HandlerFunc {
	return e.web.OFREP(flags, sameOrigin)
}

type bothTransports struct {
	grpc *grpc.Server
	http *httpapi.Handler
}

func (b bothTransports) RegisterService(desc *grpc.ServiceDesc, service any) {
	b.grpc.RegisterService(desc, service)
	b.http.RegisterService(desc, service)
}

// actor returns the caller's name for audit entries.
func actor(ctx context.Context) string { return authz.FromContext(ctx).Actor }
