package dona

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dodona-project/dodona/internal/spec/name"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

// Option configures a client; pass it to [Dial].
type Option func(*options)

type options struct {
	credentials   credentials.TransportCredentials
	identity      identity.Source // of credentials; nil unless WithIdentity set them
	dialer        func(context.Context, string) (net.Conn, error)
	private       bool // connections of this client alone
	trustDomain   string
	cacheDir      string
	noCache       bool
	callerService string
	callerRegion  string
	callerZone    string
	interval      time.Duration
	fixedInterval bool
	log           *slog.Logger
	observer      Observer // nil = nobody
	outliers      OutlierConfig
	streamGrace   time.Duration
	random        func() float64
	mtlsToAll     bool
	mtlsTo        []string // services
	forwardsUnit  bool
}

// WithTransportCredentials sets the credentials for host connections. The default is plaintext.
func WithTransportCredentials(c credentials.TransportCredentials) Option {
	return func(o *options) { o.credentials, o.identity, o.private = c, nil, true }
}

// WithIdentity uses mTLS for host connections. Each new connection presents the source's
// current SVID, and the server must be a host in the same trust domain. The source can be an
// [identity.Rotating], a svidfile.Source or a go-spiffe X509Source. To secure the calls
// between services too, see [WithMTLS] and [Client.Serve].
func WithIdentity(source identity.Source) Option {
	return func(o *options) {
		o.identity = source
		o.credentials, o.private = credentials.NewTLS(identity.ClientTLS(source)), true
	}
}

// WithDialer sets the function that opens host connections. The default uses TCP.
func WithDialer(dial func(ctx context.Context, address string) (net.Conn, error)) Option {
	return func(o *options) { o.dialer, o.private = dial, true }
}

// WithTrustDomain puts the disk cache in dona/<domain> below $XDG_CACHE_HOME, or else below
// [os.UserCacheDir]. The domain keeps deployments apart; it does not enable mTLS.
func WithTrustDomain(domain string) Option { return func(o *options) { o.trustDomain = domain } }

// WithCacheDir puts the disk cache in dir, also for a client without an identity. It overrides
// [WithTrustDomain]. Processes of one deployment can share dir.
func WithCacheDir(dir string) Option { return func(o *options) { o.cacheDir = dir } }

// WithoutCache disables the disk cache, regardless of other options. By default, a client with
// [WithIdentity] has a private one in the user's cache directory, so that the process can start
// while no host is reachable.
func WithoutCache() Option { return func(o *options) { o.noCache = true } }

// WithCaller sets this process's own service and region, which hosts use for discovery access
// control and in reports. Either may be empty.
func WithCaller(service, region string) Option {
	return func(o *options) { o.callerService, o.callerRegion = service, region }
}

// WithZone sets this process's own zone, for strategies that plan by the caller's zone, such
// as same-zone. The default is $DONA_ZONE. Empty means no zone.
func WithZone(zone string) Option { return func(o *options) { o.callerZone = zone } }

// WithReportInterval sets how often outcomes are sent; the minimum is 10 ms. Without it the
// interval is 1 s, and a busy host can extend that to 15 s while it needs no prompt reports.
func WithReportInterval(d time.Duration) Option {
	return func(o *options) { o.interval, o.fixedInterval = d, true }
}

// WithLogger sets the logger. By default the client does not log.
func WithLogger(l *slog.Logger) Option { return func(o *options) { o.log = l } }

// WithStreamGrace closes streams once their variant has been quarantined or without
// traffic for d, so that callers reconnect to another variant. They do not count as
// failures. Without donagrpc.WithStreams, a gRPC stream ends with its connection.
//
// By default streams stay open, unlike in dona proxy: only the application knows whether
// its code reconnects, or loses a transfer.
func WithStreamGrace(d time.Duration) Option { return func(o *options) { o.streamGrace = d } }

func newOptions(opts []Option) (*options, error) {
	o := &options{credentials: insecure.NewCredentials(), interval: time.Second, log: slog.New(slog.DiscardHandler), random: rand.Float64}
	o.callerZone = os.Getenv("DONA_ZONE")
	for _, opt := range opts {
		opt(o)
	}
	o.interval = max(o.interval, 10*time.Millisecond)
	if err := o.outliers.normalize(); err != nil {
		return nil, err
	}
	if err := o.checkMTLS(); err != nil {
		return nil, err
	}
	if o.streamGrace < 0 {
		return nil, fmt.Errorf("stream grace period must not be negative, got %v", o.streamGrace)
	}
	if o.callerService != "" {
		if err := name.Service(o.callerService); err != nil {
			return nil, fmt.Errorf("caller service %w", err)
		}
	}
	if o.callerRegion != "" {
		if err := name.Name(o.callerRegion); err != nil {
			return nil, fmt.Errorf("caller region %w", err)
		}
	}
	if o.callerZone != "" {
		if err := name.Name(o.callerZone); err != nil {
			return nil, fmt.Errorf("caller zone (WithZone or DONA_ZONE) %w", err)
		}
	}
	if o.noCache {
		o.cacheDir = ""
		return o, nil
	}
	if o.cacheDir == "" && o.trustDomain != "" {
		if strings.ContainsAny(o.trustDomain, `/\:`) || strings.HasPrefix(o.trustDomain, ".") {
			return nil, fmt.Errorf("trust domain %q must be a name such as prod.example.org", o.trustDomain)
		}
		base, err := userCacheDir()
		if err != nil {
			o.log.Warn("no cache directory; the snapshot cache is disabled", "error", err)
			return o, nil
		}
		o.cacheDir = filepath.Join(base, "dona", o.trustDomain)
	}
	return o, nil
}
