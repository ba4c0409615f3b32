package rollout

import (
	"fmt"
	"math"
)

// Thresholds of the statistical tests. A breach needs strong evidence because the
// tests are repeated every second; a hold needs little because it is reversible.
const (
	breachSurprise = 14 // one test errs with a probability below e^-14, about 1e-6
	holdSurprise   = 4
	breachZ        = 3.5
	passZ          = 1.645
	holdZ          = 1
)

// rate is the number of bad calls among a total.
type rate struct{ bad, total uint64 }

func (r rate) String() string { return fmt.Sprintf("%d of %d", r.bad, r.total) }

func (r rate) plus(o rate) rate { return rate{r.bad + o.bad, r.total + o.total} }

func (r rate) value() float64 {
	if r.total == 0 {
		return 0
	}
	return float64(r.bad) / float64(r.total)
}

// surprise is the exponent of the Chernoff bound: a true rate of at most limit
// produces this many bad calls with a probability below e^-surprise.
func (r rate) surprise(limit float64) float64 {
	p := r.value()
	if p <= limit {
		return 0
	}
	divergence := p * math.Log(p/limit)
	if p < 1 {
		divergence += (1 - p) * math.Log((1-p)/(1-limit))
	}
	return float64(r.total) * divergence
}

// interval is the Wilson score interval at z standard deviations.
func (r rate) interval(z float64) (low, high float64) {
	if r.total == 0 {
		return 0, 1
	}
	n, p := float64(r.total), r.value()
	centre, spread := p+z*z/(2*n), z*math.Sqrt(p*(1-p)/n+z*z/(4*n*n))
	return (centre - spread) / (1 + z*z/n), (centre + spread) / (1 + z*z/n)
}

// rates holds the same rate for both variants over the same period.
type rates struct{ canary, stable rate }

func (r rates) String() string { return fmt.Sprintf("canary %s, stable %s", r.canary, r.stable) }

// excess is Newcombe's confidence interval for the canary's rate minus stable's.
func (r rates) excess(z float64) (low, high float64) {
	c, s := r.canary.value(), r.stable.value()
	cLow, cHigh := r.canary.interval(z)
	sLow, sHigh := r.stable.interval(z)
	return c - s - math.Hypot(c-cLow, sHigh-s), c - s + math.Hypot(cHigh-c, s-sLow)
}

// worse reports whether the canary's rate exceeds stable's by more than margin.
func (r rates) worse(margin, z float64) bool {
	low, _ := r.excess(z)
	return low > margin
}

// breaches reports whether the canary is worse beyond reasonable doubt. The normal
// approximation alone would accept a single bad call as proof.
func (r rates) breaches(margin float64) bool {
	_, stable := r.stable.interval(holdZ)
	return r.worse(margin, breachZ) && r.canary.bad >= minHung && r.canary.surprise(stable+margin) > breachSurprise/2
}

// The evidence functions return the logarithm of an e-process: the likelihood of the calls
// averaged over all rates, divided by their highest likelihood under the null hypothesis.
// If that hypothesis is true, the result ever reaches x with a probability of at most e^-x,
// however often it is computed.

// evidenceAbove tests the hypothesis that the true rate is at most limit.
func (r rate) evidenceAbove(limit float64) float64 {
	return r.logMixture() - r.logLikelihood(min(r.value(), limit))
}

// evidenceWorse tests the hypothesis that the canary's true rate is at most stable's.
func (r rates) evidenceWorse() float64 {
	if r.canary.total == 0 || r.stable.total == 0 {
		return 0
	}
	c, s := r.canary.value(), r.stable.value()
	if pooled := r.canary.plus(r.stable).value(); c > s {
		c, s = pooled, pooled
	}
	return r.canary.logMixture() + r.stable.logMixture() - r.canary.logLikelihood(c) - r.stable.logLikelihood(s)
}

func (r rate) logLikelihood(p float64) (sum float64) {
	if r.bad > 0 {
		sum = float64(r.bad) * math.Log(p)
	}
	if r.bad < r.total {
		sum += float64(r.total-r.bad) * math.Log1p(-p)
	}
	return sum
}

// logMixture averages the likelihood under the Jeffreys prior, Beta(1/2, 1/2).
func (r rate) logMixture() float64 {
	bad, _ := math.Lgamma(float64(r.bad) + 0.5)
	good, _ := math.Lgamma(float64(r.total-r.bad) + 0.5)
	all, _ := math.Lgamma(float64(r.total) + 1)
	return bad + good - all - math.Log(math.Pi)
}
