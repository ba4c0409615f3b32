// Command proxy-gateway is the egress data plane: a forward proxy that sends its clients'
// requests through the upstream proxies that a control plane assigns to it. See
// docs/pools/gateway.md.
package main

import (
	"io"
	"os"

	"github.com/dodona-project/dodona/cmd/internal/pid1"
	"github.com/dodona-project/dodona/cmd/internal/startup"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/settings"
	"github.com/dodona-project/dodona/internal/process/logqueue"
)

func main() {
	pid1.Supervise()
	os.Exit(logqueue.Run(func(stderr io.Writer) int { return run(os.Args[1:], os.Environ(), os.Stdout, stderr) }))
}

func run(args, environ []string, stdout, stderr io.Writer) int {
	s, err := settings.Read(args, environ, stdout)
	if err != nil {
		return settings.Command().Refuse(err, stdout, stderr)
	}
	ctx, stop := startup.Signals()
	defer stop()
	log := startup.Logger(stderr, s.LogLevel)
	g, err := newGateway(s, log)
	if err == nil {
		err = g.run(ctx)
	}
	return startup.Ended(ctx, log, err)
}
