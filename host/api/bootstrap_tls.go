package api

import (
	"bufio"
	"crypto/tls"
	"net"

	"github.com/hashicorp/go-hclog"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dodona-project/dodona/host/identity"
)

// NewBootstrapTLS is NewBootstrap over TLS with the host's certificate. With
// allowPlaintext, the same port also serves clients that do not use TLS.
func NewBootstrapTLS(issuer *identity.Issuer, id Identity, allowPlaintext bool, log hclog.Logger) *grpc.Server {
	config := tlsconfig.TLSServerConfig(id)
	config.MinVersion = tls.VersionTLS13
	// The handshake proves possession of the key. The issuer verifies the certificate,
	// which may have expired.
	config.ClientAuth, config.SessionTicketsDisabled = tls.RequestClientCert, true
	creds := credentials.NewTLS(config)
	if allowPlaintext {
		creds = optionalTLS{creds}
	}
	return newBootstrap(issuer, creds, log)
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
