package testrun

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// renewals is a host that responds to each renewal by its time.
type renewals struct {
	Hosts
	respond func(context.Context) error
}

func (r renewals) Renew(ctx context.Context, _ string) error { return r.respond(ctx) }

func TestLeaseEndsBeforeAnotherInstanceCanTakeIt(t *testing.T) {
	for name, c := range map[string]struct {
		fault func(context.Context) error
		want  time.Duration
	}{
		"lost":        {func(context.Context) error { return status.Error(codes.Aborted, "lost") }, 65 * time.Second},
		"unavailable": {func(context.Context) error { return status.Error(codes.Unavailable, "down") }, 80 * time.Second},
		"silent": {func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		}, 80 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			host := renewals{respond: func(ctx context.Context) error {
				if time.Since(start) <= time.Minute {
					return nil
				}
				return c.fault(ctx)
			}}
			err := lease{hosts: host}.keep(t.Context(), start)
			if got := time.Since(start); err == nil || got != c.want {
				t.Errorf("%s: it ended after %s with %v, want %s", name, got, err, c.want)
			}
		})
	}
}
