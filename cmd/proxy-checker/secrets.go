package main

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/dodona-project/dodona/cmd/proxy-checker/internal/settings"
)

// watchSecrets reloads the probes whose secret files change, until ctx ends.
func (p *probes) watchSecrets(ctx context.Context, files *settings.SecretFiles, log *slog.Logger) {
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		rotated, problems := files.Poll()
		p.mu.Lock()
		for _, problem := range problems {
			if !slices.Contains(p.invalidSecrets, problem) {
				log.Error(problem)
			}
		}
		p.invalidSecrets = problems
		p.mu.Unlock()
		if !rotated {
			continue
		}
		changed, err := p.host.Reconfigure(files.Settings())
		if err != nil {
			log.Error("cannot apply a changed secret file", "error", err)
		}
		for _, id := range changed {
			_ = p.host.Reload(ctx, id.Kind, id.Name) // the supervisor reports and retries a failure
		}
	}
}
