package boundaries_test

import (
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// streamer is a caller in eu-west that sends an account.
type streamer struct {
	c                    *cluster
	startedMS, throughMS int64
}

func (c *cluster) streamer() *streamer { return &streamer{c: c, startedMS: time.Now().UnixMilli()} }

func (s *streamer) open(endpoint string, count uint32) *donav1.OpenCalls {
	return &donav1.OpenCalls{
		Service: "pay", Variant: "v1", Count: count, Streaming: true,
		EndpointId: endpoint, ConfigVersion: s.c.version(), OpenedUnixMs: time.Now().UnixMilli(),
	}
}

func (s *streamer) reportAfter(d time.Duration, open ...*donav1.OpenCalls) {
	s.c.t.Helper()
	time.Sleep(d)
	account := &donav1.CallAccount{StartedUnixMs: s.startedMS, PreviousThroughUnixMs: s.throughMS, ThroughUnixMs: time.Now().UnixMilli()}
	s.throughMS = account.ThroughUnixMs
	s.c.fromWest(&donav1.StatsBatch{Open: open, Account: account})
}

func TestStreamCountsWhileItIsOpen(t *testing.T) {
	inBoundary(t, func(c *cluster) {
		c.exempt(true)
		c.register("east-2", "v1", "us-east", "10.3.0.2:80")
		s := c.streamer()
		first, second := s.open("east", 2), s.open("east-2", 1)
		s.reportAfter(5*time.Second, first, second)
		s.reportAfter(time.Hour, first)
		c.equal(c.datedFlows(), `00:01:00.000-00:01:05.000 exception ended 0 open 3
00:01:04.000-01:01:05.000 exception ended 0 open 2`)
		c.equal(c.datedGaps("pay")+c.crossings(), "")
	})
}

func TestStreamOfACallerThatWasCutOffOutlivesItsException(t *testing.T) {
	inBoundary(t, func(c *cluster) {
		c.exempt(true)
		s := c.streamer()
		stream := s.open("east", 1)
		time.Sleep(time.Minute)
		c.exempt(false)
		time.Sleep(time.Minute)
		stream.ClosedUnixMs = time.Now().UnixMilli()
		s.reportAfter(time.Hour, stream)
		c.equal(c.datedFlows(), `00:01:00.000-00:01:59.999 exception ended 0 open 1
00:02:00.000-00:02:04.999 transition ended 0 open 1
00:02:05.000-00:03:00.000 crossing ended 0 open 1`)
		c.equal(c.crossings(), "orders in boundary eu called pay in us-east without an exception")
	})
}

func TestStreamOutlivesItsRegistration(t *testing.T) {
	inBoundary(t, func(c *cluster) {
		s := c.streamer()
		stream := s.open("west", 1)
		c.end("west", session.Goodbye)
		for range 20 {
			s.reportAfter(24*time.Hour, stream)
			c.update(func(tx store.Tx) error { return regions.ForgetPast(tx, 10) })
		}
		c.equal(c.flows(), "orders eu-west declared eu eu-west network inside 0/0")
	})
}
