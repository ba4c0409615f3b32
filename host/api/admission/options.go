package admission

import (
	"cmp"
	"context"
	"crypto/x509"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"google.golang.org/grpc/encoding"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/identity/access"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/pool/members"
)

// Options configures a [Guard]. Fields without a comment are documented in api.Options.
type Options struct {
	Dev, Plaintext bool
	Identity       Identity
	TrustDomain    spiffeid.TrustDomain
	Roles          *access.Mapping
	Revocations    Revocations
	Reauthorise    time.Duration
	Tokens         *access.Tokens // verifies API tokens
	OnCertificate  func(*x509.Certificate)

	Policy          func(method string, c *authz.Caller) Rule // must deny unknown methods
	WaitingForStore bool                                      // reject every method that is not in worksWithoutStore
	Monitor         *cluster.Monitor
	Environment     string
	Published       Environment
	Members         *members.Environments // decides if neither names an environment
	Version         string                // of the host
	Alarms          *alarm.Set

	Caps        Caps
	Bounds      Bounds
	SendTimeout time.Duration
	OnBacklog   func() // called when a connection is delayed or rejected because too many are arriving; optional
	Memory      func() (used, limit uint64)

	Codec      encoding.CodecV2 // encodes gRPC responses
	Logger     hclog.Logger
	Registerer prometheus.Registerer
}

// Identity provides the host's certificate and trust bundle. Both may change at any time,
// so every handshake reads them.
type Identity interface {
	x509svid.Source
	x509bundle.Source
}

// Revocations is the deny list for client certificates.
type Revocations interface {
	// Revoked is called for every request and must not block.
	Revoked(spiffeID string, leaf *x509.Certificate) bool
	// OnChange registers a function to call after the list changes. It calls Revoked.
	OnChange(func())
}

// Environment returns the environment that workers and checkers must belong to, or "" if
// none is specified.
type Environment func(ctx context.Context) (string, error)

// Caps limits concurrent connections and calls. 0 means unlimited.
type Caps struct {
	Connections        int // in total, including handshakes in progress
	ConnectionsPerPeer int // for one identity at one address
	StreamsPerPeer     int // calls in flight for one identity at one address
}

// Bounds limits the messages, streams and pings of one connection.
type Bounds struct {
	MessageBytes   int           // size of one received message; 0 = 4 MiB, the maximum. A rule may allow less
	Streams        uint32        // concurrent calls; further calls wait in the client; 0 = 250
	StreamDuration time.Duration // lifetime of a worker's or checker's stream; 0 = unlimited

	KeepaliveTime    time.Duration // idle time before the host sends a ping; 0 = 20 s
	KeepaliveTimeout time.Duration // time to wait for the response; 0 = 10 s
	KeepaliveMinTime time.Duration // minimum interval between a client's pings; 0 = 10 s
}

func (o *Options) setDefaults() {
	o.Reauthorise = cmp.Or(o.Reauthorise, 30*time.Minute)
	o.SendTimeout = cmp.Or(o.SendTimeout, 10*time.Second)
	b := &o.Bounds
	b.MessageBytes = min(cmp.Or(b.MessageBytes, LargestMessage), LargestMessage)
	b.Streams = cmp.Or(b.Streams, 250)
	b.KeepaliveTime = cmp.Or(b.KeepaliveTime, 20*time.Second)
	b.KeepaliveTimeout = cmp.Or(b.KeepaliveTimeout, 10*time.Second)
	b.KeepaliveMinTime = cmp.Or(b.KeepaliveMinTime, 10*time.Second)
}
