package verdictsim

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// No stream ends during the rollout, so the only outcomes are those of the streams that fail to open.
func TestOnlyStreams(t *testing.T) {
	for _, c := range []struct {
		failingOfFive int64
		state         donav1.RolloutStatus_State
		reason        string
	}{{2, rolledBack, "open streams and no failure"}, {5, rolledBack, "open streams and no failure"}, {0, promoted, "streams stayed open"}} {
		var opened atomic.Int64
		streams := release{respond: func(x *exchange) {
			x.status, x.stream = http.StatusOK, true
			if x.canary && opened.Add(1)%5 < c.failingOfFive {
				x.status, x.stream = http.StatusInternalServerError, false
			}
		}}
		scenario{release: streams, rate: 2, notSticky: true, patience: 5 * time.Minute, begin: joinedUpdate}.run(t, func(t *testing.T, s *simulation) {
			// sendTraffic returns only after every client has given up on its stream, so read the status before that.
			var status *donav1.RolloutStatus
			s.sendTraffic(4*time.Minute, func() bool {
				ended := s.latest().Record.EndedMs != 0
				status = s.detail().Status
				return !ended
			})
			if status.State != c.state || !strings.Contains(status.Reason, c.reason) {
				t.Fatalf("got %s: %s\nwant %s: %s", status.State, status.Reason, c.state, c.reason)
			}
		})
	}
}
