package comparison

import (
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// timedRelease records 3,000 calls without units, ten a second. Both variants usually take 120 ms.
func timedRelease(accepted []string, edit func(i int, c *Call)) Recorder {
	r := NewRecorder(accepted)
	for i := range 3000 {
		at := start.Add(time.Duration(i) * 100 * time.Millisecond)
		c := Call{
			Canary: i%2 == 1, Share: FullShare / 2, Count: 1, Route: "GET /orders", Symptom: classify.None,
			Latency: 120 * time.Millisecond, Ended: at, Sample: &donav1.CallSample{},
		}
		edit(i/2, &c)
		r.Add([]Call{c}, at)
	}
	return r
}

func TestLatencyAndHangs(t *testing.T) {
	const pass, holds, breach = donav1.Verdict_VERDICT_PASS, donav1.Verdict_VERDICT_MISSING, donav1.Verdict_VERDICT_BREACH
	every := func(n int, latency time.Duration) func(int, *Call) {
		return func(i int, c *Call) {
			if c.Canary && i%n == 0 {
				c.Latency = latency
			}
		}
	}
	givesUp := func(after time.Duration, onStable bool) func(int, *Call) {
		return func(i int, c *Call) {
			if i%33 == 32 && (c.Canary || onStable) {
				c.Symptom, c.Code, c.Latency = classify.Failure, classify.Abandoned, after
			}
		}
	}
	for name, c := range map[string]struct {
		accepted []string
		edit     func(int, *Call)
		want     donav1.Verdict
		detail   string
	}{
		"a slow tail":          {nil, every(20, 3*time.Second), breach, `far slower than usual .*\(p99 2.896s against 128ms\)`},
		"an accepted tail":     {[]string{"slow"}, every(20, 3*time.Second), pass, ""},
		"a thin tail":          {nil, every(400, 3*time.Second), pass, ""},
		"a doubled median":     {nil, every(1, 240*time.Millisecond), holds, "the median response took 256ms on v2, and 128ms on v1"},
		"an accepted doubling": {[]string{"slow"}, every(1, 240*time.Millisecond), pass, ""},
		"a fifth slower":       {nil, every(1, 144*time.Millisecond), pass, ""},
		"hangs":                {nil, givesUp(time.Second, false), breach, "the caller gave up waiting"},
		"hangs on both":        {nil, givesUp(time.Second, true), pass, ""},
		"early cancellations":  {nil, givesUp(150*time.Millisecond, false), pass, ""},
		"a tail in the cold start": {nil, func(i int, c *Call) {
			if i < 250 {
				every(5, 3*time.Second)(i, c)
			}
		}, pass, ""},
	} {
		t.Run(name, func(t *testing.T) { expectDetail(t, timedRelease(c.accepted, c.edit), c.want, c.detail) })
	}
}
