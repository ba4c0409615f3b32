package ingress

import (
	"cmp"

	"github.com/dodona-project/dodona/internal/client/hop"
)

// ingressUpstream is a service with one ingress's connections to it.
type ingressUpstream struct {
	hop.ProxyTransport
	site *site
}

func (i *Ingress) newUpstream(name string) *ingressUpstream {
	service, c := i.client.Service(name), &i.config
	config := hop.ProxyConfig{
		Transport: c.Transport, TLS: c.TLS, IdleTimeout: c.IdleTimeout, MTLSIdleTimeout: c.MTLSIdleTimeout, Plaintext: c.Plaintext,
	}
	return &ingressUpstream{ProxyTransport: hop.NewProxyTransport(service, config), site: siteFor(service)}
}

func (i *Ingress) closeIdleConnections() {
	upstreams := cmp.Or(i.routes.Load(), &ingressRoutes{}).upstreams
	if i.only != nil {
		upstreams = map[string]*ingressUpstream{i.config.Service: i.only}
	}
	for _, u := range upstreams {
		u.CloseIdleConnections()
	}
}
