package shipcmd

import (
	"context"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
)

// --max-wait limits only waits, and only once systemd has accepted the version's start. Exit 10
// therefore leaves a release that continues, and never a migration without its version.

// startClock is called when the release no longer depends on this process.
func (r *release) startClock() {
	if r.maxWait > 0 {
		r.deadline = time.Now().Add(r.maxWait)
	}
}

func (r *release) hasExpired() bool { return !r.deadline.IsZero() && !time.Now().Before(r.deadline) }

// withinMaxWait cancels wait at the deadline. The host would report a context's deadline as a failure.
func (r *release) withinMaxWait(ctx context.Context, wait func(context.Context) error) error {
	limited, expire := context.WithCancel(ctx)
	defer expire()
	if !r.deadline.IsZero() {
		defer time.AfterFunc(time.Until(r.deadline), expire).Stop()
	}
	err := wait(limited)
	isVerdict := cliapp.HasKind(err, "ENDED") || cliapp.HasKind(err, "SUPERSEDED")
	wasCut := limited.Err() != nil && ctx.Err() == nil
	if err != nil && wasCut && !isVerdict {
		return cliapp.WaitExpired(r.service, r.maxWait)
	}
	return err
}
