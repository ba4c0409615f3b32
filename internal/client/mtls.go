package client

import (
	"crypto/tls"
	"errors"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/spec/name"
	"github.com/dodona-project/dodona/internal/spec/person"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// UsesMTLS reports whether WithMTLS applies to any service.
func (o *Options) UsesMTLS() bool { return o.MTLSToAll || len(o.MTLSTo) > 0 }

// UsesMTLSTo reports whether WithMTLS applies to a service.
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

// hasWorkloadIdentity reports whether the client has an identity that other services can authorize.
// While the source has no SVID, it assumes so, because calls must then fail instead of using plaintext.
func (c *Client) hasWorkloadIdentity() bool {
	if c.opts.Identity == nil {
		return false
	}
	if person.Is(c.opts.CallerService) { // the hosts check that name against the identity
		return true
	}
	if known := c.isWorkload.Load(); known != nil {
		return *known
	}
	isWorkload, err := mtls.IsWorkload(c.opts.Identity)
	if err != nil {
		return true
	}
	c.isWorkload.Store(new(isWorkload))
	return isWorkload
}

// MTLSConfig returns a new configuration for mTLS to the service, or nil if the client has no identity.
func (s *Service) MTLSConfig() *tls.Config {
	if s.client.opts.Identity == nil {
		return nil
	}
	return s.grace().ClientConfig(s.client.opts.Identity, s.name)
}

// TLSFor returns a new TLS configuration for a connection to one of the service's endpoints, or nil
// for plaintext. After an error, the caller must send nothing, and must not blame the endpoint.
func (s *Service) TLSFor(e *decide.Endpoint) (*tls.Config, error) {
	secure, err := s.usesMTLS(e, MTLSChoice{Always: s.client.opts.UsesMTLSTo(s.name)})
	if !secure {
		return nil, err
	}
	return s.MTLSConfig(), nil
}

// ForgoMTLS tells the hosts that one of the service's transports cannot use mTLS. The client then stays
// on the endpoints without it.
func (s *Service) ForgoMTLS() { s.forgoMTLS() }

func (s *Service) supportsMTLS() bool {
	return s.withoutMTLS.Err() == nil && (s.client.hasWorkloadIdentity() || s.client.opts.UsesMTLSTo(s.name))
}

// MTLSChoice is how the settings of one transport affect its use of mTLS.
type MTLSChoice struct {
	Always   bool   // also for the endpoints that do not advertise it
	Obstacle string // why the transport cannot use mTLS, with the fix; empty if it can
}

// CallUsesMTLS is [Service.TLSFor] for an HTTP or gRPC call. It allocates only for an error.
func (s *Service) CallUsesMTLS(e *decide.Endpoint, choice MTLSChoice) (bool, error) {
	if e.MTLS && s.connectionRules().GetTcp() {
		return false, fmt.Errorf("%s is a TCP service, and accepts no HTTP or gRPC calls; connect to it with dona run --call tcp:%[1]s", s.name)
	}
	return s.usesMTLS(e, choice)
}

const noWorkloadIdentity = "this caller has no workload identity; give it one with --token-file or --identity, or with dona.WithIdentity in Go"

func (s *Service) usesMTLS(e *decide.Endpoint, choice MTLSChoice) (bool, error) {
	rules := s.connectionRules()
	isTunnel := e.MTLS && rules.GetTcp() // such a port never accepts plaintext
	required := choice.Always || rules.GetMtlsRequired() || isTunnel
	if !required && !e.MTLS {
		return false, s.checkPlaintextCaller()
	}
	obstacle := choice.Obstacle
	if !choice.Always && !s.client.hasWorkloadIdentity() {
		obstacle = noWorkloadIdentity
	}
	if obstacle != "" && required {
		return false, fmt.Errorf("%s requires mTLS, but %s", s.name, obstacle)
	}
	return obstacle == "", nil
}

// checkPlaintextCaller keeps a person from an endpoint that could neither identify nor report them.
func (s *Service) checkPlaintextCaller() error {
	if !person.Is(s.client.opts.CallerService) {
		return nil
	}
	return fmt.Errorf("a person's access to %s cannot be audited, because its endpoint has no mTLS; start it with --mtls", s.name)
}

func (s *Service) connectionRules() *donav1.ConnectionRules {
	if settings := s.Settings(); settings != nil {
		return settings.Connection
	}
	return nil
}
