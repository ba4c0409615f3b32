package donagrpc

import (
	"errors"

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
	return bundle{credentials.NewTLS(config)}
}

type bundle struct {
	transport credentials.TransportCredentials
}

func (b bundle) TransportCredentials() credentials.TransportCredentials { return b.transport }

func (bundle) PerRPCCredentials() credentials.PerRPCCredentials { return nil }

func (bundle) NewWithMode(string) (credentials.Bundle, error) { return nil, errors.ErrUnsupported }
