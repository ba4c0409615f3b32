package donagrpc

import (
	"context"
	"errors"
	"net"

	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/internal/mtls"
)

// mtlsBundle returns the credentials of dona.WithMTLS for a service, or nil. The balancer gives
// them to each connection, so a forgotten dial option cannot result in plaintext.
func mtlsBundle(service *dona.Service) credentials.Bundle {
	config := mtls.ClientConfigOf(service)
	if config == nil {
		return nil
	}
	return bundle{clientCredentials{credentials.NewTLS(config), config.ServerName}}
}

type bundle struct{ transport clientCredentials }

func (b bundle) TransportCredentials() credentials.TransportCredentials { return b.transport }

func (bundle) PerRPCCredentials() credentials.PerRPCCredentials { return nil }

func (bundle) NewWithMode(string) (credentials.Bundle, error) { return nil, errors.ErrUnsupported }

type clientCredentials struct {
	credentials.TransportCredentials
	service string
}

func (c clientCredentials) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := c.TransportCredentials.ClientHandshake(ctx, authority, raw)
	return conn, info, mtls.Explain(err, c.service)
}

func (c clientCredentials) Clone() credentials.TransportCredentials { return c }
