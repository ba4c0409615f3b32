package report_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/client/report"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// delayed runs a test with a reporter whose host asks for an hour's delay in every acknowledgement.
func delayed(t *testing.T, test func(t *testing.T, r *report.Reporter, p *decide.Program, box *inbox)) {
	synctest.Test(t, func(t *testing.T) {
		box, p := &inbox{}, program(t)
		r := report.New(report.Config{Interval: time.Second, AcceptDelay: true, Random: func() float64 { return 0.99 }, Log: slog.New(slog.DiscardHandler),
			Send: func(ctx context.Context, try int, b *donav1.StatsBatch) (*donav1.ReportAck, error) {
				ack, err := box.send(ctx, try, b)
				if err == nil {
					ack.DelayMs = 3_600_000
				}
				return ack, err
			}})
		defer func() { _ = r.Close(t.Context()) }()
		for range 2 {
			r.Outcome(p, 0, report.Outcome{Success: true})
			time.Sleep(2 * time.Second)
		}
		if n := len(box.all()); n != 1 {
			t.Fatalf("got %d batches, want the second one delayed", n)
		}
		test(t, r, p, box)
	})
}

func TestWhatEndsADelay(t *testing.T) {
	type reporter = *report.Reporter
	decision := func(r reporter, p *decide.Program, req decide.Request) {
		res := p.Decide(&req)
		r.Decision(p, &res, req.Unit, req.ID)
	}
	other, err := decide.Compile(&donav1.ConfigSnapshot{Service: "other", Version: 1, Endpoints: []*donav1.Endpoint{{Id: "a", Variant: "v1", LbWeight: 100}}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		within time.Duration
		event  func(reporter, *decide.Program)
	}{
		"the limit":         {12 * time.Second, func(reporter, *decide.Program) {}},
		"a failure":         {time.Second, func(r reporter, p *decide.Program) { r.Outcome(p, 0, report.Outcome{}) }},
		"an abandoned call": {time.Second, func(r reporter, p *decide.Program) { r.Abandoned(p, 0, time.Second) }},
		"a denial":          {time.Second, func(r reporter, p *decide.Program) { decision(r, p, decide.Request{Regions: []string{"us"}}) }},
		"a snapshot":        {time.Second, func(r reporter, _ *decide.Program) { r.Applied("checkout", 8) }},
		"no endpoint":       {time.Second, func(r reporter, _ *decide.Program) { r.Unroutable("checkout") }},
		"another service":   {time.Second, func(r reporter, _ *decide.Program) { r.Outcome(other, 0, report.Outcome{Success: true}) }},
		"a drain":           {0, func(r reporter, _ *decide.Program) { r.Draining("checkout", 8, nil) }},
		"closing":           {0, func(r reporter, _ *decide.Program) { _ = r.Close(context.Background()) }},
		"a filling buffer": {200 * time.Millisecond, func(r reporter, p *decide.Program) {
			for i := range 500 {
				decision(r, p, decide.Request{ID: fmt.Sprint(i)})
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			delayed(t, func(t *testing.T, r reporter, p *decide.Program, box *inbox) {
				c.event(r, p)
				time.Sleep(c.within)
				synctest.Wait()
				if got := box.all(); len(got) != 2 || len(got[1].Calls) == 0 {
					t.Errorf("got %d batches after %v, want the delayed call too", len(got), c.within)
				}
			})
		})
	}
}

func TestDelayedCountsAreExact(t *testing.T) {
	const seconds, units = 90, 200
	delayed(t, func(t *testing.T, r *report.Reporter, p *decide.Program, box *inbox) {
		box.mu.Lock()
		box.answer = func(n int) error {
			if n >= 2 && n < 4 {
				return status.Error(codes.Unavailable, "an outage")
			}
			return nil
		}
		box.mu.Unlock()
		time.Sleep(333333 * time.Microsecond) // so that no batch ends between the two calls of a unit
		for range seconds {
			r.Open("checkout", []*donav1.OpenCalls{{Service: "checkout", Variant: "v1", Count: 1, Streaming: true}})
			for i := range 2 * units {
				unit := fmt.Sprint(i % units)
				res := p.Decide(&decide.Request{Unit: unit})
				r.Decision(p, &res, unit, "")
				r.Outcome(p, res.Endpoint, report.Outcome{Success: true, Latency: time.Duration(1+i) * time.Millisecond})
			}
			time.Sleep(time.Second)
		}
		if err := r.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		batches := slices.CompactFunc(box.all(), func(a, b *donav1.StatsBatch) bool { return a.Sequence == b.Sequence })
		var calls, decisions, exposures uint32
		items := 0
		for _, b := range batches {
			calls, decisions, exposures = calls+totalCount(b.Calls), decisions+totalCount(b.Audits), exposures+totalCount(b.Exposures)
			items += len(b.Calls) + len(b.Audits) + len(b.Exposures)
		}
		// Each unit makes two calls a second, and counts once for each of two flags.
		if want := uint32(2 * units * seconds); calls != want+2 || decisions != want || exposures != want || r.Stats().Dropped != 0 {
			t.Errorf("got %d calls, %d decisions and %d exposures, want %d; %+v", calls, decisions, exposures, want, r.Stats())
		}
		if len(batches) > 7 || items > 40 {
			t.Errorf("got %d items in %d batches", items, len(batches))
		}
	})
}

func totalCount[T interface{ GetCount() uint32 }](items []T) (n uint32) {
	for _, item := range items {
		n += item.GetCount()
	}
	return n
}

func TestDelayedBatchIsRetriedSlowlyUntilACallFails(t *testing.T) {
	delayed(t, func(t *testing.T, r *report.Reporter, p *decide.Program, box *inbox) {
		box.mu.Lock()
		box.answer = func(n int) error {
			if n == 1 {
				return status.Error(codes.Unavailable, "overloaded")
			}
			return nil
		}
		box.mu.Unlock()
		time.Sleep(18 * time.Second)
		if n := len(box.all()); n != 2 {
			t.Fatalf("got %d attempts, want no retry yet", n)
		}
		r.Outcome(p, 0, report.Outcome{})
		time.Sleep(2 * time.Second)
		if got := box.all(); len(got) != 4 || got[3].Calls[0].Success {
			t.Errorf("got %v, want the retry and the failure", got)
		}
	})
}

func TestExposuresSurviveAFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		back := time.Now().Add(time.Minute)
		p, r := program(t), start(&inbox{answer: func(n int) error {
			if n > 0 && time.Now().Before(back) {
				return status.Error(codes.Unavailable, "no host")
			}
			return nil
		}})
		for i := range 1400 {
			res := p.Decide(&decide.Request{Unit: fmt.Sprint(i)})
			r.Decision(p, &res, fmt.Sprint(i), "")
			time.Sleep(50 * time.Millisecond)
		}
		if err := r.Close(t.Context()); err != nil || r.Stats().Dropped > 0 {
			t.Errorf("got %+v, %v", r.Stats(), err)
		}
	})
}
