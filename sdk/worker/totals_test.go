package worker_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
)

func marking(t *testing.T, sessions map[string]uint32) (*deployment, *running) {
	d := deploy(t, hostA)
	d.give([]*controlplanev1.Routing{routing("all", "u")}, proxies("u", 3))
	w := d.start(t, func(c *worker.Config) {
		c.Target, c.MarksRequests = hostA, true
		c.Sessions = func() map[string]uint32 { return sessions }
	})
	after(t, time.Second, "the first snapshot", func() bool { return d.ackedVersion() == 1 })
	return d, w
}

func TestOffsetsContinueInANewSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, w := marking(t, nil)
		w.Report(worker.Outcome{ProxyID: "no stage"})
		for round := range uint64(2) {
			for i := range 600 {
				w.Report(outcome(i))
			}
			after(t, time.Minute, "the outcomes", func() bool { return w.Stats().Reported == 600*(round+1) })
			d.with(func() { d.session = "another process" })
		}
		d.with(func() {
			offset, id := uint64(0), d.batches[0].GetQueueId()
			for _, b := range d.batches {
				if b.GetOffset() != offset || b.GetDropped() != 1 {
					t.Errorf("a batch at %d has offset %d and %d dropped", offset, b.GetOffset(), b.GetDropped())
				}
				if id == 0 || b.GetQueueId() != id {
					t.Errorf("queue IDs %d and %d", id, b.GetQueueId())
				}
				offset += uint64(len(b.GetOutcomes()))
			}
		})
	})
}

func TestRequestsWithoutAnAttemptAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, w := marking(t, nil)
		o := worker.Outcome{
			ProxyID: "p1", Routing: "all", Stage: controlplanev1.Outcome_STAGE_TUNNEL, Verdict: controlplanev1.Outcome_VERDICT_INCONCLUSIVE,
			NoAttempt: true, Request: controlplanev1.Outcome_REQUEST_FAILED, Client: "\xff" + strings.Repeat("c", 200), BytesUp: 1, BytesDown: 2,
		}
		w.Report(o)
		after(t, time.Minute, "the outcome", func() bool { return w.Stats().Reported > 0 })
		if got := d.delivered(); !slices.Equal(got, []string{"p1"}) {
			t.Fatalf("delivered %v", got)
		}
		d.with(func() {
			got := d.batches[0].GetOutcomes()[0]
			if got.GetClient() != strings.Repeat("c", 127) || got.GetBytesUp() != 1 || got.GetBytesDown() != 2 {
				t.Errorf("delivered %v", got)
			}
		})
	})
}

func TestReportsCountSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		id := proxies("u", 3)[1].GetProxyId()
		d, _ := marking(t, map[string]uint32{id: 4, "gone": 1})
		after(t, time.Minute, "a report", func() bool { return d.count(func() int { return len(d.reports) }) > 0 })
		d.with(func() {
			got := d.reports[0].GetCounters()
			if len(got) != 1 || got[0].GetProxyId() != id || got[0].GetSessions() != 4 {
				t.Errorf("reported %v", got)
			}
		})
	})
}
