package verdictsim

import (
	"math/rand/v2"
	"time"
)

// ruleWindow counts the canary's calls that ended in one minute.
type ruleWindow struct{ calls, failed, slow int }

// add leaves out long polls and calls whose caller left, as an operator's query would.
func (w *ruleWindow) add(c *backendCall, r backendReply) {
	if r.canary && !c.leaves {
		w.calls++
		w.failed += oneIf(r.failed())
		w.slow += oneIf(r.latency > 500*time.Millisecond)
	}
}

func (w ruleWindow) breached() bool { return 100*max(w.failed, w.slow) > w.calls }

// underUsualRule releases the plan with steps of one minute, each of which requires 99% success and
// a p99 of 500 ms. A timeout is a failure. The rule gets the same calls as Dodona, but none of
// Dodona's code takes part: fixedGate runs beside the controller's own checks, and changes with them.
func (p backendPlan) underUsualRule() backendResult {
	steps := []float64{0.05, 0.25, 0.5, 1}
	b, random := newBackend(p), rand.New(rand.NewPCG(p.seed, 8))
	places := make([]float64, p.clients+1)
	for client := range places {
		places[client] = random.Float64()
	}
	result := backendResult{Seed: p.seed}
	windows := map[int]ruleWindow{}
	step := 0
	for c := range p.calls() {
		at := c.attempts[0].at
		if at < 0 {
			continue
		}
		if at >= time.Duration(step+1)*time.Minute {
			result.Seconds, result.PeakPercent = 60*(step+1), 100*steps[step]
			result.RolledBack = windows[step].breached()
			step++
			result.Promoted = !result.RolledBack && step == len(steps)
		}
		if result.RolledBack || result.Promoted {
			break
		}
		r := b.direct(c, func() bool {
			if p.affinity.keepsVersion() {
				return places[c.client] < steps[step]
			}
			return random.Float64() < steps[step]
		})
		result.Harmed += oneIf(b.harms(c, r))
		minute := int((at + r.latency) / time.Minute)
		window := windows[minute]
		window.add(c, r)
		windows[minute] = window
	}
	return result
}

// stableWorks reports whether the usual rule would promote an unchanged version.
func (p backendPlan) stableWorks() bool {
	p.defect = defect{}
	return p.underUsualRule().Promoted
}
