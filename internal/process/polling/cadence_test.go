package polling

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestPollsAlignAndAreNeverLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const interval = 250 * time.Millisecond
		for _, work := range []time.Duration{0, 0, time.Millisecond, interval + 1, time.Until(epoch), 0, 1} {
			time.Sleep(work)
			begin := time.Now()
			at := <-Next(interval)
			if wait := at.Sub(begin); wait <= 0 || wait > interval {
				t.Errorf("waited %v after %v of work", wait, work)
			}
			if offset := at.Sub(epoch) % interval; offset != 0 {
				t.Errorf("woke %v beside a multiple of the interval", offset)
			}
		}
	})
}

func TestPollerRestsOnlyWithoutChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		changes := make(chan struct{}, 1)
		p := Poller{Interval: 100 * time.Millisecond, Changes: changes}
		<-Next(restInterval)
		for range 2 * quietPolls {
			changes <- struct{}{}
			if wait := p.Polled(); wait != p.Interval || p.Resting() != nil {
				t.Fatalf("waits %v despite changes", wait)
			}
		}
		for range quietPolls {
			p.Polled()
		}
		if wait := p.Polled(); wait != restInterval || p.Resting() == nil {
			t.Errorf("waits %v without changes", wait)
		}
		if first, second := p.Wake(), p.Polled(); first != p.Interval || second != p.Interval {
			t.Errorf("waits %v and %v after a notification", first, second)
		}
	})
}
