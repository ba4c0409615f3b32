package cli

import (
	"log/slog"

	"github.com/dodona-project/dodona/cmd/internal/logqueue"
)

// serviceLogger returns the logger of a long-running command, which writes JSON with
// --json. From this call on, a stalled or closed stdout or stderr loses lines instead of
// stopping the command.
func (a *app) serviceLogger() *slog.Logger {
	stdout, stderr := logqueue.New(a.out, logqueue.Options{}), logqueue.Stderr(a.errOut)
	a.out, a.errOut, a.queues = stdout, stderr, []*logqueue.Queue{stdout, stderr}
	log := slog.New(slog.NewTextHandler(stderr, nil))
	if a.json {
		log = slog.New(slog.NewJSONHandler(stderr, nil))
	}
	logqueue.ReportDrops(log.Warn)
	return log
}

func (a *app) closeQueues() {
	for _, q := range a.queues {
		q.Close()
	}
}
