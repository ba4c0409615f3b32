package plugins

import (
	"math/rand/v2"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
)

// The decisions of the supervisor, without clocks or processes.

// recent returns the times not older than window.
func recent(times []time.Time, now time.Time, window time.Duration) []time.Time {
	kept := times[:0:0]
	for _, t := range times {
		if now.Sub(t) < window {
			kept = append(kept, t)
		}
	}
	return kept
}

// quarantined says whether a plugin that ended at these times has to stay away
// for Limits.QuarantineFor.
func quarantined(exits []time.Time, now time.Time, l Limits) bool {
	return len(recent(exits, now, l.QuarantineIn)) >= l.QuarantineAt
}

// restartDelay returns the wait before the next start. It is random, so that plugins that
// exited together do not restart together, and its upper limit doubles with every exit.
func restartDelay(exits int, b Backoff, random func() float64) time.Duration {
	ceiling := backoff.Exponential(b.Min, b.Max, exits)
	return b.Min + time.Duration(random()*float64(ceiling-b.Min))
}

func random() float64 { return rand.Float64() }

// A budget is the number of restarts that all plugins together may have within
// a window. It is not safe for concurrent use.
type budget struct {
	most   int
	window time.Duration
	spent  []time.Time
}

// take spends one restart now and returns 0, or says how long to wait.
func (b *budget) take(now time.Time) time.Duration {
	b.spent = recent(b.spent, now, b.window)
	if len(b.spent) < b.most {
		b.spent = append(b.spent, now)
		return 0
	}
	return b.window - now.Sub(b.spent[0])
}
