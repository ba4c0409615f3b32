package callerhealth

import (
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

type callerKey struct{ service, id string }

// delayedCaller holds back its successes. It would report a failure, so its calls are assumed
// to continue. Otherwise one broken caller would look like an outage of the service.
type delayedCaller struct {
	since, until time.Time
	perSecond    float64
}

// noteDelay remembers the rate of a caller that will hold back its reports. t.mu must be held.
func (t *Tracker) noteDelay(r Report, counts *donav1.Outage) {
	key, now := callerKey{r.Service, r.ID}, time.Now()
	if r.Delay == 0 || bad(counts) > 0 {
		delete(t.delayed, key)
		return
	}
	covered := time.Second
	if previous, found := t.delayed[key]; found {
		covered = max(covered, now.Sub(previous.since))
	}
	t.delayed[key] = delayedCaller{now, now.Add(r.Delay + flushInterval), float64(counts.Requests) / covered.Seconds()}
}

// addDelayedCalls adds the assumed successes of one tick to the services that have failures.
// t.mu must be held.
func (t *Tracker) addDelayedCalls(now time.Time) {
	calls := map[string]float64{}
	for key, caller := range t.delayed {
		if now.After(caller.until) {
			delete(t.delayed, key)
		} else {
			calls[key.service] += caller.perSecond * flushInterval.Seconds()
		}
	}
	for service, count := range calls {
		if n := t.pending[service]; n != nil && count >= 1 && (bad(n.Outage) > 0 || t.outages[service] != nil) {
			n.Outage = sum(n.Outage, &donav1.Outage{SinceUnix: now.Unix(), Requests: uint64(count)})
		}
	}
}
