package host

import (
	"context"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/healthcheck/forward"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/probe"
)

// directChecks returns two checkers for the checks outside the schedule. Only those of live become
// the targets with which a plugin's next version is tried.
func (h *Host) directChecks(probes healthcheck.Prober) (live, dryRun *healthcheck.Direct) {
	var issue forward.IssueFunc
	if issuer := h.identity.Issuer(); issuer != nil {
		issue = issuer.ForProbe
	}
	live = &healthcheck.Direct{
		Prober: probes, Forwarder: forward.New(issue).Check, Timeout: h.config.CheckTimeout,
		Await: func(ctx context.Context, plugin string) error { return h.plugins.Await(ctx, plugins.KindProbe, plugin) },
	}
	dryRun = new(*live)
	dryRun.Prober = probe.New(h.plugins.Host)
	return live, dryRun
}
