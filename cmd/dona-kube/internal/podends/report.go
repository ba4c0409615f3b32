package podends

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	pollInterval = 5 * time.Second
	pollTimeout  = 30 * time.Second
	maxReports   = 200 // in one request
)

// A Reporter compares a History with the hosts' missing callers. Reports are idempotent, so every
// replica runs one.
type Reporter struct {
	Name    string // of the controller
	Hosts   []donav1.CallersClient
	History *History
	Log     *slog.Logger
}

// Run reports until ctx ends.
func (r *Reporter) Run(ctx context.Context) {
	host, failing := 0, false
	for backoff.Sleep(ctx, pollInterval) == nil {
		if !r.History.prune(time.Now()) {
			continue
		}
		err := r.report(ctx, r.Hosts[host])
		if err != nil {
			host = (host + 1) % len(r.Hosts)
		}
		failed := err != nil && ctx.Err() == nil
		if failed && !failing {
			r.Log.Warn("cannot report stopped pods; retrying", "error", err)
		}
		failing = failed
	}
}

func (r *Reporter) report(ctx context.Context, host donav1.CallersClient) error {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	missing, err := host.ListMissingPods(ctx, &donav1.ListMissingPodsRequest{Source: r.Name})
	if err != nil {
		return err
	}
	for pods := range slices.Chunk(r.History.match(missing.GetPods()), maxReports) {
		reply, err := host.ReportDeletedPods(ctx, &donav1.ReportDeletedPodsRequest{Source: r.Name, Pods: pods})
		if err != nil {
			return err
		}
		if reply.GetEnded() > 0 {
			r.Log.Info("ended the missing callers of stopped pods", "callers", reply.GetEnded())
		}
	}
	return nil
}
