package pool_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/pool/ownership"
)

func TestPoolRecoversFromAnOutage(t *testing.T) {
	hourly := strings.Replace(checkedRouting, "30s", "1h", 1)
	documents := map[string]string{
		"handshake":  admissionDocument("", plainRouting),
		"URL":        admissionDocument("", checkedRouting),
		"URL only":   admissionDocument("basic: false", hourly),
		"all levels": admissionDocument(withEgress, hourly),
	}
	for name, document := range documents {
		for _, before := range []time.Duration{0, time.Minute} {
			for _, outage := range []time.Duration{140 * time.Second, 210 * time.Second, 15 * time.Minute} {
				t.Run(fmt.Sprintf("%s, %s healthy, %s down", name, before, outage), func(t *testing.T) {
					c, _ := onEmbedded(t, document, 4)
					c.during(before, always(good))
					c.during(outage, always(bad))
					c.during(50*time.Second, always(good))
					c.wantStates("after the outage", census{ownership.Available: 4})
					c.wantServing("site", 4)()
				})
			}
		}
	}
}

// checkTimes runs checks for d, and returns the intervals between those of one proxy.
func (c *clinic) checkTimes(d time.Duration, id string, says func(healthcheck.Task) verdict) (gaps []time.Duration) {
	var elapsed, last time.Duration
	c.during(d, func(task healthcheck.Task) verdict {
		if task.Proxy.ProxyId == id {
			gaps = append(gaps, elapsed-last)
			last = elapsed
		}
		return says(task)
	}, func() { elapsed += 10 * time.Second })
	return gaps[1:]
}

func TestBackoffStartsWhenAFailureIsConfirmed(t *testing.T) {
	c, ids := onEmbedded(t, admissionDocument("", plainRouting), 4)
	c.during(time.Minute, always(good))
	gaps := fmt.Sprint(c.checkTimes(15*time.Minute, ids[0], failing(basic, ids[:3]...)))
	if !strings.HasSuffix(gaps, "10s 30s 1m0s 2m0s 4m0s 5m0s]") {
		t.Errorf("a dead proxy was checked after %s", gaps)
	}
}

func TestOutageEndsTheBackoffOfADeadProxy(t *testing.T) {
	c, ids := onEmbedded(t, admissionDocument("", plainRouting), 4)
	c.during(time.Minute, always(good))
	c.during(10*time.Minute, failing(basic, ids[0]))
	c.during(6*time.Minute, always(bad))
	c.during(50*time.Second, failing(basic, ids[1:]...))
	c.wantStates("only the first proxy works", census{ownership.Available: 1, ownership.Unhealthy: 3})
}
