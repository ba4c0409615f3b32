// Command proxy-checker runs health checks of upstream proxies and service endpoints for a
// control plane, from its own network location. See docs/pools/production.md.
package main

import (
	"io"
	"os"
	"time"

	"google.golang.org/grpc/resolver/dns"

	"github.com/dodona-project/dodona/builtin/probe"
	"github.com/dodona-project/dodona/cmd/internal/pid1"
	"github.com/dodona-project/dodona/cmd/internal/startup"
	"github.com/dodona-project/dodona/cmd/proxy-checker/internal/settings"
	"github.com/dodona-project/dodona/internal/process/logqueue"
	"github.com/dodona-project/dodona/plugins"
)

func main() {
	plugins.Dispatch(probe.All()) // a probe's process never gets past this line
	pid1.Supervise()
	dns.SetMinResolutionInterval(time.Second) // find a host at its new address promptly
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
	c, err := newChecker(s, log, stderr)
	if err != nil {
		return settings.Command().Refuse(err, stdout, stderr)
	}
	return startup.Ended(ctx, log, c.run(ctx))
}
