package admission

import (
	"bufio"
	"context"
	"crypto/tls"
	"net"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/peer"

	"github.com/dodona-project/dodona/host/api/rpcstatus"
)

// The bootstrap rate limits make guessing tokens impractical, but let a fleet start at once.
var (
	bootstrapPerAddress = Rule{Rate: 20, Burst: 200}
	bootstrapTotal      = Rule{Rate: 500, Burst: 2000}
)

// NewBootstrapServer returns a rate-limited server for callers that have no valid identity.
// It authenticates no one: its handlers must verify the token or certificate.
func NewBootstrapServer(creds credentials.TransportCredentials, log hclog.Logger) *grpc.Server {
	b := &bootstrapGuard{log: log, limiters: newRateLimiters()}
	return grpc.NewServer(
		grpc.Creds(creds),
		grpc.ChainUnaryInterceptor(b.unary),
		grpc.MaxConcurrentStreams(32),
		grpc.MaxRecvMsgSize(IdentityMessage),
		grpc.MaxHeaderListSize(8<<10),
		grpc.ConnectionTimeout(5*time.Second),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 10 * time.Second, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: 20 * time.Second, Timeout: 10 * time.Second, MaxConnectionIdle: time.Minute}),
	)
}

type bootstrapGuard struct {
	log      hclog.Logger
	limiters *rateLimiters
}

func (b *bootstrapGuard) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (resp any, err error) {
	defer recoverCall(b.log, nil, info.FullMethod, &err)
	var address string
	if p, ok := peer.FromContext(ctx); ok {
		address = hostOf(p.Addr)
	}
	// The address is checked first, so that its rejected calls do not use up the total.
	if wait := b.limiters.take(info.FullMethod, address, bootstrapPerAddress); wait > 0 {
		return nil, rateLimitError(bootstrapPerAddress, wait)
	}
	if wait := b.limiters.take(info.FullMethod, "everyone", bootstrapTotal); wait > 0 {
		return nil, rateLimitError(bootstrapTotal, wait)
	}
	ctx, cancel := context.WithTimeout(ctx, DefaultTimeout)
	defer cancel()
	resp, err = handler(ctx, req)
	return resp, rpcstatus.FromError(b.log, info.FullMethod, err)
}

// BootstrapTLS returns credentials that present the host's certificate and request, but do
// not verify, the client's. With allowPlaintext, they also accept clients without TLS.
func BootstrapTLS(id Identity, allowPlaintext bool) credentials.TransportCredentials {
	config := tlsconfig.TLSServerConfig(id)
	config.MinVersion = tls.VersionTLS13
	// The handshake proves possession of the key. The issuer verifies the certificate,
	// which may have expired.
	config.ClientAuth, config.SessionTicketsDisabled = tls.RequestClientCert, true
	creds := credentials.NewTLS(config)
	if allowPlaintext {
		creds = optionalTLS{creds}
	}
	return creds
}

// optionalTLS chooses between TLS and plaintext by the client's first byte.
type optionalTLS struct {
	credentials.TransportCredentials
}

func (o optionalTLS) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	const handshakeRecord = 0x16
	conn := peekedConn{raw, bufio.NewReaderSize(raw, 16)}
	first, err := conn.reader.Peek(1) // gRPC has set the handshake deadline
	if err != nil {
		return nil, nil, err
	}
	if first[0] == handshakeRecord {
		return o.TransportCredentials.ServerHandshake(conn)
	}
	return insecure.NewCredentials().ServerHandshake(conn)
}

type peekedConn struct {
	net.Conn
	reader *bufio.Reader
}

func (c peekedConn) Read(b []byte) (int, error) { return c.reader.Read(b) }
