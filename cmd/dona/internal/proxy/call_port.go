package proxy

import (
	"log/slog"
	"time"

	"golang.org/x/time/rate"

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

// NewCallPort returns the server through which an application calls one service.
func NewCallPort(c PortConfig, service string) (s *Server, err error) {
	s = c.newServer()
	s.ingress, err = s.newIngress(ingress.Config{
		Service: service, Request: c.Units.request, Rewrite: addRequestID, Plaintext: endpoint.Transports,
		NoUploadTimeout: true,
	})
	if err != nil {
		return nil, err
	}
	s.ingress.BeTransparent()
	return s, nil
}
