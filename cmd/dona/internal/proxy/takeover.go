package proxy

import (
	"context"
	"errors"
)

// ErrReplaced is the cause of Serve's context when another process now accepts
// connections on the same listeners. The server drains without delay and stays ready.
var ErrReplaced = errors.New("another proxy took over the listeners")

// ServicesReady is Ready that also waits for the service of every site and ingress rule.
func (s *Server) ServicesReady(ctx context.Context) error {
	if err := s.Ready(ctx); err != nil {
		return err
	}
	for _, service := range s.routedServices() {
		if err := s.client.Service(service).Ready(ctx); err != nil {
			return err
		}
	}
	return nil
}

// routedServices lists the services that requests can reach, other than that of --service.
func (s *Server) routedServices() []string {
	services := s.siteServices()
	for _, rule := range s.ingress.Rules() {
		services = append(services, rule.Service)
	}
	return services
}
