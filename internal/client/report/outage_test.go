package report_test

import (
	"bytes"
	"log/slog"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/client/report"
)

// reportDuringOutage records calls every second while the host returns code, and then
// lets the host recover. It returns the time until the next accepted report, and the log.
func reportDuringOutage(t *testing.T, code codes.Code, seconds, callsPerSecond int) (delay time.Duration, log string) {
	t.Helper()
	var recovered atomic.Bool
	box := &inbox{answer: func(int) error {
		if recovered.Load() {
			return nil
		}
		return status.Error(code, "store is down")
	}}
	var logged bytes.Buffer
	r := report.New(report.Config{
		Send: box.send, Interval: time.Second, Random: func() float64 { return 0.99 },
		Log: slog.New(slog.NewTextHandler(&logged, nil)),
	})
	p := program(t)
	for range seconds {
		for n := range callsPerSecond {
			r.Outcome(p, 0, report.Outcome{Success: true, Latency: time.Millisecond, Code: strconv.Itoa(n)})
		}
		time.Sleep(time.Second)
	}
	recovered.Store(true)
	for ; r.Stats().Reported == 0; delay += time.Second {
		time.Sleep(time.Second)
	}
	if err := r.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	return delay, logged.String()
}

func TestReportsResumeSoonAfterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for seconds := 40; seconds < 70; seconds += 7 {
			delay, log := reportDuringOutage(t, codes.Unavailable, seconds, 1)
			if delay > 5*time.Second || log != "" {
				t.Errorf("%d s outage: resumed after %s and logged %q, want at most 5 s and no log", seconds, delay, log)
			}
		}
	})
}

func TestReportsBackOffFurtherFromAnOverloadedHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if delay, _ := reportDuringOutage(t, codes.ResourceExhausted, 40, 1); delay <= 5*time.Second {
			t.Errorf("retried after %s, want more than 5 s", delay)
		}
	})
}

func TestDropsDuringAnOutageAreLoggedOncePerMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// Calls with different codes cannot be merged. These fill the backlog in about a minute.
		_, log := reportDuringOutage(t, codes.Unavailable, 210, 2000)
		if n := strings.Count(log, "dropping report items"); n != 3 || !strings.Contains(log, "store is down") {
			t.Errorf("got %d warnings, want 3 with the cause:\n%s", n, log)
		}
	})
}
