package fetch

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// errNoHTTP1 is how a gRPC server with TLS treats a client that offers only HTTP/1.1.
var errNoHTTP1 = errors.New("the server did not negotiate HTTP/1.1, and closed the connection")

// WithMTLS returns a DialFunc that uses mTLS for the endpoints that advertise it, and never falls back
// to plaintext. It fails if there is such an endpoint, and the rehearsal has no usable SVID.
func WithMTLS(dial DialFunc, service string, in *pluginv1.Rehearsal) (DialFunc, error) {
	if len(in.GetMtlsAddresses()) == 0 {
		return dial, nil
	}
	config, err := clientConfig(service, in.Identity)
	if err != nil {
		return nil, fmt.Errorf("nothing was compared: the endpoint %s uses mTLS, and the rehearsal has no identity: %w", in.MtlsAddresses[0], err)
	}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil || !slices.Contains(in.MtlsAddresses, address) {
			return conn, err
		}
		secured := tls.Client(conn, config)
		if err := secured.HandshakeContext(ctx); err != nil {
			_ = conn.Close()
			return nil, fmt.Errorf("mTLS with %s: %w", address, err)
		}
		return &mtlsConn{Conn: secured, negotiated: secured.ConnectionState().NegotiatedProtocol != ""}, nil
	}, nil
}

func clientConfig(service string, id *pluginv1.RehearsalIdentity) (*tls.Config, error) {
	if len(id.GetCertificatePem()) == 0 {
		return nil, errors.New(cmp.Or(id.GetError(), "only a host can issue one"))
	}
	svid, err := x509svid.Parse(id.CertificatePem, id.KeyPem)
	if err != nil {
		return nil, err
	}
	bundle, err := x509bundle.Parse(svid.ID.TrustDomain(), id.BundlePem)
	if err != nil {
		return nil, err
	}
	server, err := spiffeid.FromSegments(svid.ID.TrustDomain(), "svc", service)
	if err != nil {
		return nil, err
	}
	config := tlsconfig.MTLSClientConfig(svid, bundle, tlsconfig.AuthorizeID(server))
	config.MinVersion, config.NextProtos = tls.VersionTLS13, []string{"http/1.1"}
	return config, nil
}

// An mtlsConn explains a connection that ends before its first byte. In TLS 1.3, a client learns only
// then that the server has rejected its certificate.
type mtlsConn struct {
	net.Conn
	negotiated bool // the server chose HTTP/1.1
	responded  bool
}

func (c *mtlsConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.responded = c.responded || n > 0
	if err == nil || c.responded {
		return n, err
	}
	if alert, ok := errors.AsType[*net.OpError](err); ok && alert.Op == "remote error" {
		return 0, dialError{fmt.Errorf("%s rejected the rehearsal's certificate: %w", c.RemoteAddr(), alert.Err)}
	}
	if !c.negotiated {
		return 0, errNoHTTP1
	}
	return 0, err
}
