package poolserve

import (
	"fmt"
	"time"

	"github.com/dodona-project/dodona/host/pool/proxylist"
	"github.com/dodona-project/dodona/internal/spec/proxycheck"
)

// Some vendors block an account for a while when it exceeds their connection limit. They then
// reject a whole round, as they do if all of its proxies are dead. A control tells the two apart:
// another check of a proxy that has passed.

// controlDelays are the waits before successive controls. The last one outlasts a block of a
// minute even if every attempt extends it.
var controlDelays = [...]time.Duration{0, 5 * time.Second, 15 * time.Second, 45 * time.Second, 90 * time.Second}

// maxBlockWait limits the sum of the waits for a vendor that blocks repeatedly.
const maxBlockWait = 5 * time.Minute

// block is the state of a vendor's controls.
type block struct {
	passed   []proxylist.Entry // the controls take turns, because a proxy can die after its check
	controls int               // started since the last round; 0 during a round
	waited   time.Duration
	limit    int // of the round after the last block; 0 = there was none
}

func (b *block) addPassed(e proxylist.Entry) {
	if len(b.passed) < len(controlDelays) {
		b.passed = append(b.passed, e)
	}
}

// startControl schedules the next control, or gives up and returns the rejected checks.
func (s *schedule) startControl(v *vendor) (final []checked) {
	b := &v.block
	control := b.passed[b.controls%len(b.passed)]
	problem := control.Host + " now rejects proxies that have passed, so it may have blocked the account"
	if b.controls == len(controlDelays) || b.waited+controlDelays[b.controls] > maxBlockWait {
		s.progress(fmt.Sprintf("%s; %d of its failed proxies may work, so try again later with a lower --concurrency", problem, len(v.rejected)))
		return v.rejected
	}
	delay := controlDelays[b.controls]
	if delay > 0 {
		s.progress(fmt.Sprintf("%s; waiting %s", problem, delay))
	}
	b.controls++
	b.waited += delay
	s.ready = append(s.ready, task{Entry: control, delay: delay})
	return nil
}

// finishControl returns the rejected checks if their rejections count.
func (s *schedule) finishControl(v *vendor, outcome proxycheck.Outcome) (final []checked) {
	b := &v.block
	if outcome.Rejected() {
		return s.startControl(v)
	}
	if b.controls == 1 { // the account was not blocked
		return v.rejected
	}
	limit := proxycheck.MinWindow
	if b.limit > 0 {
		limit = max(b.limit/2, 1)
	}
	b.limit = min(limit, v.limit)
	b.controls = 0
	s.repeatRejected(v, b.limit)
	return nil
}
