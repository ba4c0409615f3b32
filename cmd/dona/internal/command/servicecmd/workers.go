package servicecmd

import (
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/setup"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/sharedenv"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/ship"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// addLocalState adds the warnings that only a site's own machine knows about to its status, and
// returns the status as text, with the site's workers.
func addLocalState(a *cliapp.App, service string, reply *donav1.StatusReply) (text func() []string) {
	reply.Warnings = append(reply.Warnings, sharedenv.LostSettings(reply.GetRollout())...)
	var lines []string
	for _, w := range ship.Workers(service) {
		line := "worker " + w.Name + " " + w.Describe()
		lines = append(lines, render.Clean(line))
		if w.NeedsAttention(time.Now()) {
			reply.Warnings = append(reply.Warnings, "the "+line+"; see journalctl -u "+setup.WorkerUnit(service, w.Name))
		}
	}
	if len(lines) > 0 {
		lines = append([]string{""}, lines...)
	}
	return func() []string { return append(a.Style().Status(reply), lines...) }
}
