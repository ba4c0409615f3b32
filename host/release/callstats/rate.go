// Package callstats has the arithmetic of reported calls: latency histograms, rates and their
// statistical tests. Package verdict decides what the results mean.
package callstats

import (
	"fmt"
	"math"
)

// Rate is the number of bad calls among a total.
type Rate struct{ Bad, Total uint64 }

func (r Rate) String() string { return fmt.Sprintf("%d of %d", r.Bad, r.Total) }

// Plus adds the calls of both rates.
func (r Rate) Plus(o Rate) Rate { return Rate{r.Bad + o.Bad, r.Total + o.Total} }

// Value is between 0 and 1. It is 0 without calls.
func (r Rate) Value() float64 {
	if r.Total == 0 {
		return 0
	}
	return float64(r.Bad) / float64(r.Total)
}

// Surprise is the exponent of the Chernoff bound: a true rate of at most limit produces this
// many bad calls with a probability below e^-Surprise.
func (r Rate) Surprise(limit float64) float64 {
	p := r.Value()
	if p <= limit {
		return 0
	}
	divergence := p * math.Log(p/limit)
	if p < 1 {
		divergence += (1 - p) * math.Log((1-p)/(1-limit))
	}
	return float64(r.Total) * divergence
}

// Interval is the Wilson score interval at z standard deviations.
func (r Rate) Interval(z float64) (low, high float64) {
	if r.Total == 0 {
		return 0, 1
	}
	n, p := float64(r.Total), r.Value()
	centre, spread := p+z*z/(2*n), z*math.Sqrt(p*(1-p)/n+z*z/(4*n*n))
	return (centre - spread) / (1 + z*z/n), (centre + spread) / (1 + z*z/n)
}

// Rates holds the same rate for both variants over the same period.
type Rates struct{ Canary, Stable Rate }

func (r Rates) String() string { return fmt.Sprintf("canary %s, stable %s", r.Canary, r.Stable) }

// Excess is Newcombe's confidence interval for the canary's rate minus stable's.
func (r Rates) Excess(z float64) (low, high float64) {
	c, s := r.Canary.Value(), r.Stable.Value()
	cLow, cHigh := r.Canary.Interval(z)
	sLow, sHigh := r.Stable.Interval(z)
	return c - s - math.Hypot(c-cLow, sHigh-s), c - s + math.Hypot(cHigh-c, s-sLow)
}

// Surprise is the logarithm of the likelihood ratio between two different rates and a common one.
func (r Rates) Surprise() float64 {
	common := r.Canary.Plus(r.Stable)
	apart := r.Canary.logLikelihood(r.Canary.Value()) + r.Stable.logLikelihood(r.Stable.Value())
	return apart - common.logLikelihood(common.Value())
}

// Worse reports whether the canary's rate exceeds stable's by more than margin.
func (r Rates) Worse(margin, z float64) bool {
	low, _ := r.Excess(z)
	return low > margin
}

// The evidence functions return the logarithm of an e-process: the likelihood of the calls
// averaged over all rates, divided by their highest likelihood under the null hypothesis.
// If that hypothesis is true, the result ever reaches x with a probability of at most e^-x,
// however often it is computed.

// EvidenceAbove tests the hypothesis that the true rate is at most limit.
func (r Rate) EvidenceAbove(limit float64) float64 {
	return r.logMixture() - r.logLikelihood(min(r.Value(), limit))
}

// EvidenceWorse tests the hypothesis that the canary's true rate is at most stable's.
func (r Rates) EvidenceWorse() float64 {
	if r.Canary.Total == 0 || r.Stable.Total == 0 {
		return 0
	}
	c, s := r.Canary.Value(), r.Stable.Value()
	if c > s {
		pooled := r.Canary.Plus(r.Stable).Value()
		c, s = pooled, pooled
	}
	return r.Canary.logMixture() + r.Stable.logMixture() - r.Canary.logLikelihood(c) - r.Stable.logLikelihood(s)
}

func (r Rate) logLikelihood(p float64) (sum float64) {
	if r.Bad > 0 {
		sum = float64(r.Bad) * math.Log(p)
	}
	if r.Bad < r.Total {
		sum += float64(r.Total-r.Bad) * math.Log1p(-p)
	}
	return sum
}

// logMixture averages the likelihood under the Jeffreys prior, Beta(1/2, 1/2).
func (r Rate) logMixture() float64 {
	bad, _ := math.Lgamma(float64(r.Bad) + 0.5)
	good, _ := math.Lgamma(float64(r.Total-r.Bad) + 0.5)
	all, _ := math.Lgamma(float64(r.Total) + 1)
	return bad + good - all - math.Log(math.Pi)
}
