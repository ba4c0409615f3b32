package client

import (
	"crypto/tls"
	"errors"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/spec/name"
)

// UsesMTLS reports whether any service is called over mTLS.
func (o *Options) UsesMTLS() bool { return o.MTLSToAll || len(o.MTLSTo) > 0 }

// UsesMTLSTo reports whether a service is called over mTLS.
func (o *Options) UsesMTLSTo(service string) bool {
	return o.MTLSToAll || slices.Contains(o.MTLSTo, service)
}

func (o *Options) checkMTLS() error {
	if o.UsesMTLS() && o.Identity == nil {
		return errors.New("WithMTLS requires WithIdentity")
	}
	for _, service := range o.MTLSTo {
		if err := name.Service(service); err != nil {
			return fmt.Errorf("a service in WithMTLS %w", err)
		}
	}
	return nil
}

// MTLSConfig returns nil unless WithMTLS applies to the service.
func (s *Service) MTLSConfig() *tls.Config {
	if !s.client.opts.UsesMTLSTo(s.name) {
		return nil
	}
	return mtls.ClientConfig(s.client.opts.Identity, s.name)
}
