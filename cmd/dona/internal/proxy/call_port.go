package proxy

import (
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"time"

	"golang.org/x/time/rate"

	"github.com/dodona-project/dodona/cmd/dona/internal/localport"
	"github.com/dodona-project/dodona/cmd/dona/internal/proxy/endpoint"
	"github.com/dodona-project/dodona/internal/ingress"
	"github.com/dodona-project/dodona/sdk/dona"
)

// The ports of dona run stand in for a direct connection between two services, which has no limits.
// These only keep abandoned connections from accumulating.
const (
	portConnections = 10_000
	portStall       = time.Hour
)

// ShutdownGrace is how long a server that shuts down accepts a request on an idle connection.
const ShutdownGrace = shutdownGrace

// PortConfig is what the HTTP ports of one application share.
type PortConfig struct {
	Client          *dona.Client
	Units           *Units        // nil unless the application has both kinds of port
	ShutdownTimeout time.Duration // for requests in flight
	Log             *slog.Logger
}

func (c PortConfig) newServer() *Server {
	config := Config{MaxConnections: portConnections, ClientTimeout: portStall, ShutdownTimeout: c.ShutdownTimeout, Log: c.Log}
	return &Server{client: c.Client, config: config, warnings: rate.NewLimiter(1, 10), besideApplication: true}
}

// NewCallPort returns the server through which an application calls one service, at a local address.
func NewCallPort(c PortConfig, service string, address net.Addr) (s *Server, err error) {
	s = c.newServer()
	s.ingress, err = s.newIngress(ingress.Config{
		Service: service, Request: c.Units.request, Rewrite: addRequestID, Plaintext: endpoint.Transports,
		NoUploadTimeout: true,
	})
	if err != nil {
		return nil, err
	}
	s.ingress.BeTransparent()
	if tcp, isTCP := address.(*net.TCPAddr); isTCP { // no browser can reach a Unix socket
		s.call = &callPort{server: s, port: strconv.Itoa(tcp.Port)}
	}
	return s, nil
}

// callPort keeps web pages from calling with the application's identity.
type callPort struct {
	server *Server
	port   string
}

// Forward implements router.
func (p *callPort) Forward(w http.ResponseWriter, r *http.Request, result *ingress.Result) {
	if err := localport.CheckBrowser(r, p.port); err != nil {
		p.server.warn("rejected a request to a local port", "port", p.port, "reason", err.Error())
		ingress.Reject(w, r, false, err.Error(), result)
		return
	}
	p.server.ingress.Forward(w, r, result)
}
