package client

import (
	"cmp"
	"crypto/tls"
	"net"
	"net/http"
	"time"
)

const ingressIdleConns = 1024 // per endpoint

// ingressUpstream holds the connections to one service. Services do not share them,
// because a TLS connection is verified for one service only.
type ingressUpstream struct {
	service      *Service
	scheme       string
	http1, http2 http.RoundTripper
	preferHTTP2  bool
}

func (i *Ingress) newUpstream(service string) *ingressUpstream {
	base := supplied(i.config.Transport)
	u := &ingressUpstream{service: i.client.Service(service), scheme: "http", http1: base, http2: base, preferHTTP2: i.config.HTTP2}
	if base != nil {
		return u
	}
	u.service.probeSilent()
	config := u.service.MTLSConfig()
	if i.config.TLS != nil {
		config = i.config.TLS(service).Clone()
	}
	if config != nil {
		u.scheme, config.ServerName, config.NextProtos = "https", cmp.Or(config.ServerName, service), nil
	}
	newPool := func(idle time.Duration) http.RoundTripper { return ignoringEnvironment(i.config.Plaintext(idle)) }
	if i.config.Plaintext == nil || config != nil {
		newPool = func(idle time.Duration) http.RoundTripper { return ingressTransport(config, idle) }
	}
	u.http1 = newReusePolicy(max(cmp.Or(i.config.IdleTimeout, defaultIdleTimeout), 0), newPool)

	u.http2 = newHTTP2Pools(func(idle time.Duration) http.RoundTripper { return ingressHTTP2(config, idle) })
	return u
}

func ingressHTTP2(config *tls.Config, idleTimeout time.Duration) *http.Transport {
	http2 := ingressTransport(config, idleTimeout)
	http2.DialContext, http2.Protocols = (&net.Dialer{Timeout: connectTimeout}).DialContext, &http.Protocols{}
	http2.Protocols.SetHTTP2(config != nil)
	http2.Protocols.SetUnencryptedHTTP2(config == nil)
	return http2
}

func ingressTransport(config *tls.Config, idleTimeout time.Duration) *http.Transport {
	t := direct(idleTimeout)
	t.TLSClientConfig, t.TLSHandshakeTimeout = config.Clone(), connectTimeout
	t.MaxIdleConnsPerHost, t.DisableCompression = ingressIdleConns, true
	t.WriteBufferSize = smallBuffer // for headers; large bodies bypass it
	return t
}

func (i *Ingress) closeIdleConnections() {
	if i.config.Transport != nil {
		return // it belongs to the application
	}
	upstreams := cmp.Or(i.routes.Load(), &ingressRoutes{}).upstreams
	if i.only != nil {
		upstreams = map[string]*ingressUpstream{i.config.Service: i.only}
	}
	for _, u := range upstreams {
		closeIdle(u.http1)
		closeIdle(u.http2)
	}
}
