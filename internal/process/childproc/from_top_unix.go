//go:build unix

package childproc

import (
	"context"
	"sync"
	"syscall"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/process/proctree"
)

const orphanInterval = 100 * time.Millisecond

// TerminateFromTop signals the command, and each other process of its group once that has lost its
// parent. A supervisor can then let its subprocesses finish, and one behind a wrapper script still
// gets the signal. It continues until the returned function is called.
func (g *Group) TerminateFromTop(signal syscall.Signal) (stop func()) {
	group := g.cmd.Process.Pid
	_ = g.cmd.Process.Signal(signal)    // it may have exited
	SignalGroup(group, syscall.SIGCONT) // a stopped process cannot handle signals
	ctx, cancel := context.WithCancel(context.Background())
	var signaling sync.WaitGroup
	signaling.Go(func() {
		select {
		case <-g.exited:
			signalOrphans(ctx, group, signal)
		case <-ctx.Done():
		}
	})
	return func() {
		cancel()
		signaling.Wait()
	}
}

// signalOrphans signals each of them once, because many programs abandon their work at a second signal.
func signalOrphans(ctx context.Context, group int, signal syscall.Signal) {
	signaled := map[int]bool{}
	for {
		for p := range proctree.All {
			isOrphan := p.Group == group && proctree.Read(p.Parent).Group != group
			if isOrphan && !signaled[p.PID] {
				signaled[p.PID] = true
				_ = syscall.Kill(p.PID, signal) // it may have exited
			}
		}
		if len(signaled) == 0 { // this system has no /proc
			SignalGroup(group, signal)
			return
		}
		if backoff.Sleep(ctx, orphanInterval) != nil {
			return
		}
	}
}
