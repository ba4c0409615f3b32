package verdictsim

import (
	"net/http"
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// No stream ends during the rollout, so the only outcomes are those of the streams that fail to open.
func TestOnlyStreams(t *testing.T) {
	for _, c := range []struct {
		failing float64
		state   donav1.RolloutStatus_State
		reason  string
	}{{0.4, rolledBack, "open streams and no failure"}, {1, rolledBack, "open streams and no failure"}, {0, promoted, "streams stayed open"}} {
		streams := release{respond: func(x *exchange) {
			x.status, x.stream = http.StatusOK, true
			if x.canary && x.dice < c.failing {
				x.status, x.stream = http.StatusInternalServerError, false
			}
		}}
		scenario{release: streams, rate: 2, notSticky: true, patience: 5 * time.Minute, begin: joinedUpdate}.run(t, func(_ *testing.T, s *simulation) {
			s.expect(4*time.Minute, c.state, c.reason)
		})
	}
}
