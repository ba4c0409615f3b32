package rollout

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/spec/querylint"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// A backend shows an event some time after it happened. A query's delay extends each step by
// that time, so that the final measurement sees all of the step. The query still runs up to the
// present: a breach counts as soon as it is visible, and plugins need not know about the delay.

// tooEarly reports whether the delay explains why a result is missing or too low.
func (s State) tooEarly(q Query, c Check, now time.Time) bool {
	tooLow := q.HasMin && c.HasValue && c.Value < q.Min
	return q.delay > 0 && cmp.Or(c.Began, now).Sub(s.StepStarted) < q.delay && (c.Verdict == Missing || tooLow)
}

// callWithRecent is call for the end of a step, when the query must also find recent data.
func (c *Controller) callWithRecent(ctx context.Context, req *pluginv1.EvaluateRequest, timeout time.Duration) (Measurement, error) {
	var recent Measurement
	var recentErr error
	var second sync.WaitGroup // both calls must finish within one claim
	if shortened := querylint.Recent(req, c.o.WallClock()); shortened != nil {
		second.Go(func() { recent, recentErr = c.call(ctx, shortened, timeout) })
	}
	whole, err := c.call(ctx, req, timeout)
	second.Wait()
	stopped := querylint.Stopped(req.Query, recent.Detail)
	if err != nil || judged(req.Query, whole) != Pass || recentErr == nil && !recent.failed && stopped == "" {
		return whole, err
	}
	recent.Detail = cmp.Or(stopped, recent.Detail)
	return recent, recentErr
}
