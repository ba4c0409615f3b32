package plugin

import (
	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc"

	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// NewServer returns a gRPC server for the plugin, with the same limits and panic recovery as
// [Serve]. Use it to serve a plugin inside a test process. A nil logger discards the log. It
// returns an error if the definition is invalid.
func NewServer(p *Plugin, logger hclog.Logger) (*grpc.Server, error) {
	config, err := newConfigurer(p.impl)
	if err != nil {
		return nil, err
	}
	if err := p.check(); err != nil {
		return nil, err
	}
	if logger == nil {
		logger = hclog.NewNullLogger()
	}
	guard := newGuard(logger, config)
	server := grpc.NewServer(serverOptions(guard)...)
	pluginv1.RegisterLifecycleServer(server, newLifecycle(p, config, guard))
	p.register(server)
	return server, nil
}
