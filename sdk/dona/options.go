package dona

import (
	"context"
	"log/slog"
	"net"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

// Option configures a client; pass it to [Dial].
type Option func(*options)

type options client.Options

// WithTransportCredentials sets the credentials for host connections. The default is plaintext.
func WithTransportCredentials(c credentials.TransportCredentials) Option {
	return func(o *options) { o.Credentials, o.Identity, o.Private = c, nil, true }
}

// WithIdentity uses mTLS for host connections. Each new connection presents the source's
// current SVID, and the server must be a host in the same trust domain. The source can be an
// [identity.Rotating], a svidfile.Source or a go-spiffe X509Source.
//
// With the identity of a workload, [Client.Transport], [Client.Ingress] and package donagrpc also use
// mTLS for each endpoint that advertises it, as those of [Client.Serve] and dona run --mtls do, and
// for every endpoint of a service that requires it. Such a call never falls back to plaintext.
func WithIdentity(source identity.Source) Option {
	return func(o *options) {
		o.Identity = source
		o.Credentials, o.Private = credentials.NewTLS(identity.ClientTLS(source)), true
	}
}

// WithMTLS calls the named services over mTLS even if their endpoints do not advertise it, as with
// nginx in front of them. Without a name, it selects every service. It applies to
// [Client.Transport], [Client.Ingress] and package donagrpc, and requires [WithIdentity]. An
// endpoint must have the SPIFFE ID /svc/<service> in the client's trust domain. A call never falls
// back to plaintext, whatever the scheme of its URL or the credentials of its gRPC connection.
// Repeated options add up.
func WithMTLS(services ...string) Option {
	return func(o *options) {
		o.MTLSToAll = o.MTLSToAll || len(services) == 0
		o.MTLSTo = append(o.MTLSTo, services...)
	}
}

// WithDialer sets the function that opens host connections. The default uses TCP.
func WithDialer(dial func(ctx context.Context, address string) (net.Conn, error)) Option {
	return func(o *options) { o.Dialer, o.Private = dial, true }
}

// WithTrustDomain puts the disk cache in dona/<domain> below $XDG_CACHE_HOME, or else below
// [os.UserCacheDir]. The domain keeps deployments apart; it does not enable mTLS.
func WithTrustDomain(domain string) Option { return func(o *options) { o.TrustDomain = domain } }

// WithCacheDir puts the disk cache in dir, also for a client without an identity. It overrides
// [WithTrustDomain]. Processes of one deployment can share dir.
func WithCacheDir(dir string) Option { return func(o *options) { o.CacheDir = dir } }

// WithoutCache disables the disk cache, regardless of other options. By default, a client with
// [WithIdentity] has a private one in the user's cache directory, so that the process can start
// while no host is reachable.
func WithoutCache() Option { return func(o *options) { o.NoCache = true } }

// WithCaller sets this process's own service and region, which hosts use for discovery access
// control and in reports. Either may be empty.
func WithCaller(service, region string) Option {
	return func(o *options) { o.CallerService, o.CallerRegion = service, region }
}

// WithZone sets this process's own zone, for strategies that plan by the caller's zone, such
// as same-zone. The default is $DONA_ZONE. Empty means no zone.
func WithZone(zone string) Option { return func(o *options) { o.CallerZone = zone } }

// WithReportInterval sets how often outcomes are sent; the minimum is 10 ms. Without it the
// interval is 1 s, and a busy host can extend that to 15 s while it needs no prompt reports.
func WithReportInterval(d time.Duration) Option {
	return func(o *options) { o.Interval, o.FixedInterval = d, true }
}

// WithLogger sets the logger. By default the client does not log.
func WithLogger(l *slog.Logger) Option { return func(o *options) { o.Log = l } }

// WithStreamGrace closes streams once their variant has been quarantined or without
// traffic for d, so that callers reconnect to another variant. They do not count as
// failures. Without donagrpc.WithStreams, a gRPC stream ends with its connection.
//
// By default streams stay open, unlike in dona proxy: only the application knows whether
// its code reconnects, or loses a transfer.
func WithStreamGrace(d time.Duration) Option { return func(o *options) { o.StreamGrace = d } }

// WithUnitForwarding sends each call's unit to the service that it calls, in the header
// Dona-Forwarded-Unit. It applies to [Client.Transport], [Client.Ingress] and package donagrpc.
// A call over mTLS to an endpoint that advertises it has the header without this option.
// Attributes and region limits are not sent. See [ServerConfig.UnitFrom] for the receiving side.
func WithUnitForwarding() Option { return func(o *options) { o.ForwardsUnit = true } }

// OutlierConfig configures passive outlier ejection. An ejected endpoint is used
// only if no other endpoint of its variant can serve the request, so ejection never
// moves traffic between variants. The endpoints of a canary are not ejected during its
// rollout. Zero fields have their defaults.
type OutlierConfig struct {
	Disabled            bool          // turns ejection off
	ConsecutiveFailures int           // failures in a row before ejection; default 5
	BaseDuration        time.Duration // length of the first ejection, doubled for each repeat; default 10 s
	MaxDuration         time.Duration // longest ejection; default 5 min, or BaseDuration if that is longer
	MaxPercent          int           // share of a variant that may be ejected, at least one but never all; default 50
}

// WithOutlierEjection configures outlier ejection, which is on by default.
func WithOutlierEjection(config OutlierConfig) Option {
	return func(o *options) { o.Outliers = client.OutlierConfig(config) }
}
