package dona

import (
	"cmp"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/dodona-project/dodona/sdk/dona/ingress"
)

const (
	ingressConnectTimeout = 5 * time.Second // for the dial, and again for the TLS handshake
	ingressIdleConns      = 1024            // per endpoint
	ingressIdleTimeout    = 90 * time.Second
)

// ingressUpstream holds the connections to one service. Services do not share them,
// because a TLS connection is verified for one service only.
type ingressUpstream struct {
	service      *Service
	scheme       string
	http1, http2 http.RoundTripper
	preferHTTP2  bool
}

func (i *Ingress) newUpstream(service string) *ingressUpstream {
	base := i.config.Transport
	u := &ingressUpstream{service: i.client.Service(service), scheme: "http", http1: base, http2: base, preferHTTP2: i.config.HTTP2}
	if base != nil {
		return u
	}
	var config *tls.Config
	if i.config.TLS != nil {
		config = i.config.TLS(service).Clone()
	}
	if config != nil {
		u.scheme, config.ServerName, config.NextProtos = "https", cmp.Or(config.ServerName, service), nil
	}
	http1 := ingressTransport(config, false)
	http1.IdleConnTimeout = cmp.Or(i.config.IdleTimeout, ingressIdleTimeout)
	u.http1, u.http2 = http1, ingressTransport(config, true)
	return u
}

func ingressTransport(config *tls.Config, http2 bool) *http.Transport {
	var protocols http.Protocols
	protocols.SetHTTP1(!http2)
	protocols.SetHTTP2(http2 && config != nil)
	protocols.SetUnencryptedHTTP2(http2 && config == nil)
	return &http.Transport{
		Protocols:           &protocols,
		DialContext:         (&net.Dialer{Timeout: ingressConnectTimeout}).DialContext,
		TLSClientConfig:     config.Clone(),
		TLSHandshakeTimeout: ingressConnectTimeout,
		MaxIdleConnsPerHost: ingressIdleConns,
		IdleConnTimeout:     ingressIdleTimeout,
		WriteBufferSize:     smallBuffer, // for headers; large bodies bypass it
		DisableCompression:  true,
	}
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
		u.http1.(*http.Transport).CloseIdleConnections()
		u.http2.(*http.Transport).CloseIdleConnections()
	}
}

// exchange is one request on its way through the reverse proxy. Once the response
// has arrived, it is also the response body.
type exchange struct {
	hop      hop
	upstream *ingressUpstream
	result   *IngressResult

	request  *http.Request
	response *http.Response
	body     io.ReadCloser
}

func (x *exchange) RoundTrip(req *http.Request) (*http.Response, error) {
	x.request = req
	base := x.upstream.http1
	if req.Header.Get("Upgrade") == "" && (x.upstream.preferHTTP2 || ingress.IsGRPC(req)) {
		base = x.upstream.http2
	}
	resp, err := x.hop.send(base, req)
	x.result.Endpoint = x.hop.endpoint
	if err != nil {
		return nil, err
	}
	x.response, x.body = resp, resp.Body
	if resp.StatusCode != http.StatusSwitchingProtocols {
		resp.Body = x
	}
	// An HTTP/2 transport does not notice cancellation while it reads the request body.
	if out := resp.Request; req.ProtoMajor == 2 && resp.ProtoMajor == 2 && out != nil && out.Body != nil {
		context.AfterFunc(out.Context(), func() { closeBody(out.Body) })
	}
	return resp, nil
}

// Read records why a response broke off. A gRPC response then ends with a status
// instead of a stream reset, which clients report as INTERNAL and do not retry.
func (x *exchange) Read(p []byte) (int, error) {
	n, err := x.body.Read(p)
	if err == nil || err == io.EOF {
		return n, err
	}
	reply := replyTo(x.request, err)
	x.result.Reason, x.result.Err = reply.reason, err
	if ingress.IsGRPC(x.request) {
		x.response.Trailer = http.Header{}
		reply.setGRPCStatus(x.response.Trailer)
		return n, io.EOF
	}
	return n, err
}

func (x *exchange) Close() error { return x.body.Close() }
