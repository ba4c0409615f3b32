package service_test

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/service"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// skewedCaller reports to a host whose clock the test moves.
type skewedCaller struct {
	*world
	reports  *service.Reports
	counter  counted
	now      time.Time
	skew     time.Duration
	stated   bool // it sends its time, which is optional
	sequence uint64
}

func newSkewedCaller(t *testing.T, skew time.Duration, stated bool) *skewedCaller {
	c := &skewedCaller{world: newWorld(t), now: time.Now(), skew: skew, stated: stated}
	c.auditPerBatch()
	c.register(beat("a", "v1", "eu"))
	c.restartHost()
	return c
}

func (c *skewedCaller) restartHost() {
	c.reports = service.NewReports(c.plane, &c.counter, func() time.Time { return c.now }, nil)
}

// batch has one failed call and one decision of the given age.
func (c *skewedCaller) batch(age time.Duration) *donav1.StatsBatch {
	c.sequence++
	at := c.now.Add(c.skew - age).UnixMilli()
	return &donav1.StatsBatch{ReporterId: "r", Sequence: c.sequence,
		Calls:  []*donav1.CallOutcome{{Service: "web", Variant: "v1", EndpointId: "a", UnixMs: at}},
		Audits: []*donav1.AuditEvent{{Service: "web", UnixMs: at, Decision: donav1.AuditEvent_DECISION_DENY, AllowedRegions: []string{"us"}}},
	}
}

// send returns the age with which the call was counted, if it was. A second then passes.
func (c *skewedCaller) send(b *donav1.StatsBatch) (age time.Duration, wasCounted bool) {
	c.tb.Helper()
	if c.stated {
		b.SentUnixMs = c.now.Add(c.skew).UnixMilli()
	}
	c.counter.calls = nil
	before := proto.CloneOf(b)
	if _, _, err := c.reports.Take(c.tb.Context(), service.Reporter{Actor: "local:dev"}, b); err != nil {
		c.tb.Fatal(err)
	}
	if !proto.Equal(b, before) {
		c.tb.Error("the batch was modified")
	}
	defer func() { c.now = c.now.Add(time.Second) }()
	if len(c.counter.calls) == 0 {
		return 0, false
	}
	return c.now.Sub(time.UnixMilli(c.counter.calls[0].UnixMs)), true
}

// expectCurrent sends prompt batches, of which all but the first few must count as recent.
func (c *skewedCaller) expectCurrent(except int) {
	c.tb.Helper()
	for i := range 12 {
		age, ok := c.send(c.batch(time.Duration(i%3) * 900 * time.Millisecond))
		if i >= except && (!ok || age.Abs() > 5*time.Second) {
			c.tb.Errorf("batch %d: counted %v, with the age %v", i, ok, age)
		}
	}
}

func (c *skewedCaller) expectOld(b *donav1.StatsBatch) {
	c.tb.Helper()
	if age, ok := c.send(b); ok && age < time.Minute {
		c.tb.Errorf("a buffered call was counted with the age %v", age)
	}
}

var skews = []time.Duration{0, 4 * time.Second, 6 * time.Second, -6 * time.Second, 30 * time.Second, -30 * time.Second, -2 * time.Minute, 3 * time.Hour, -3 * time.Hour}

func forEachClock(t *testing.T, test func(t *testing.T, c *skewedCaller, learning int)) {
	for _, skew := range skews {
		for stated, learning := range map[bool]int{true: 0, false: 2} {
			t.Run(fmt.Sprint(skew, " stated=", stated), func(t *testing.T) { test(t, newSkewedCaller(t, skew, stated), learning) })
		}
	}
}

func TestCallerWithAWrongClockIsCounted(t *testing.T) {
	forEachClock(t, func(t *testing.T, c *skewedCaller, learning int) {
		c.expectCurrent(learning)

		entries, b := c.entries("web"), c.batch(0)
		c.send(b)
		c.restartHost()
		if _, ok := c.send(b); ok || c.entries("web") != entries+1 {
			t.Errorf("a batch and its retry made %d audit entries; the retry was counted: %v", c.entries("web")-entries, ok)
		}
		for _, next := range []time.Duration{time.Hour, 0, -time.Hour, 0} {
			c.skew = next
			c.expectCurrent(learning + 2)
		}
	})
}

func TestBufferedReportsAreNotCurrent(t *testing.T) {
	for _, restart := range []bool{false, true} {
		for _, outage := range []time.Duration{2 * time.Minute, time.Hour} {
			forEachClock(t, func(_ *testing.T, c *skewedCaller, learning int) {
				c.expectCurrent(learning)
				inFlight, next := c.batch(0), c.batch(-time.Second)
				c.now = c.now.Add(outage)
				if restart {
					c.restartHost()
				}
				c.expectOld(inFlight)
				c.expectOld(next)
				c.expectCurrent(2 * learning)
			})
		}
	}
}

func TestBatchThatWaitedInTransitIsNotCurrent(t *testing.T) {
	c := newSkewedCaller(t, 0, true)
	c.expectCurrent(0)
	b := c.batch(0)
	b.SentUnixMs = c.now.UnixMilli()
	c.now, c.stated = c.now.Add(2*time.Minute), false
	c.expectOld(b)
}

func TestReplayedQueueIsNotCurrent(t *testing.T) {
	c := newSkewedCaller(t, 0, false)
	var queue []*donav1.StatsBatch
	for range 30 {
		queue = append(queue, c.batch(0))
		c.now = c.now.Add(5 * time.Second)
	}
	c.now = c.now.Add(2 * time.Minute)
	for _, b := range queue {
		c.expectOld(b)
	}
}
