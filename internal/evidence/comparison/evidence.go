package comparison

import (
	"math"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Clients are assigned to the variants at random. If the variants behave alike, the affected
// clients are therefore a random subset of all clients, whatever scanners, outages or heavy
// users do. The evidence against that is a likelihood ratio: how much more probable the
// observed split is if the canary multiplies a client's odds of being affected.

// oddsRatios returns the alternatives over which the likelihood is averaged. For failures, a small ratio
// matters too, because xDS clients count a service's usual NOT_FOUND among them.
func oddsRatios(s classify.Symptom) []float64 {
	if s == classify.Failure {
		return []float64{1.5, 3, 10, 50, 1000}
	}
	return []float64{3, 10, 50, 1000}
}

// maxAffected limits the work for one table. Larger ones are scaled down.
const maxAffected = 2000

// table is a 2x2 contingency table.
type table struct{ canaryAffected, canary, stableAffected, stable float64 }

// logLikelihoodRatio compares Fisher's noncentral hypergeometric distribution for an odds
// ratio with the central one, at the observed table.
func (t table) logLikelihoodRatio(odds float64) float64 {
	if scale := maxAffected / (t.canaryAffected + t.stableAffected); scale < 1 {
		t = table{math.Floor(t.canaryAffected * scale), math.Ceil(t.canary * scale), math.Ceil(t.stableAffected * scale), math.Ceil(t.stable * scale)}
	}
	affected, logOdds := t.canaryAffected+t.stableAffected, math.Log(odds)
	central, noncentral := math.Inf(-1), math.Inf(-1)
	var weight float64 // log of the number of ways to have k affected clients on the canary
	for k := max(0, affected-t.stable); k <= min(affected, t.canary); k++ {
		central, noncentral = logAdd(central, weight), logAdd(noncentral, weight+k*logOdds)
		weight += math.Log((t.canary - k) * (affected - k) / ((k + 1) * (t.stable - affected + k + 1)))
	}
	return t.canaryAffected*logOdds + central - noncentral
}

// logAdd returns log(exp(a) + exp(b)).
func logAdd(a, b float64) float64 {
	return max(a, b) + math.Log1p(math.Exp(-math.Abs(a-b)))
}

// logEvidence combines the tables of several periods.
func logEvidence(periods []*donav1.ComparedPeriod, s classify.Symptom, tableOf func(*donav1.ComparedPeriod) table) float64 {
	sum, ratios := math.Inf(-1), oddsRatios(s)
	for _, odds := range ratios {
		var product float64
		for _, p := range periods {
			product += tableOf(p).logLikelihoodRatio(odds)
		}
		sum = logAdd(sum, product)
	}
	return sum - math.Log(float64(len(ratios)))
}

// clientEvidence is the logarithm of the evidence that a symptom affects more of the canary's
// clients. Each client counts once for each level, in the period in which it reached it.
func clientEvidence(periods []*donav1.ComparedPeriod, s classify.Symptom) float64 {
	sum := math.Inf(-1)
	for level := range levels {
		sum = logAdd(sum, logEvidence(periods, s, func(p *donav1.ComparedPeriod) (t table) {
			t.canaryAffected, t.canary = newlyAffected(p.GetCanary(), s, level)
			t.stableAffected, t.stable = newlyAffected(p.GetStable(), s, level)
			return t
		}))
	}
	return sum - math.Log(float64(len(levels)))
}

func newlyAffected(c *donav1.Cohort, s classify.Symptom, level int) (affected, of float64) {
	count := find(c, s)
	return float64(atLevel(count.GetClients(), level)), float64(c.GetClients()) - float64(atLevel(count.GetEarlierClients(), level))
}

// requestEvidence treats requests as independent, which those of one client are not. It can
// justify a closer look, but never a rollback.
func requestEvidence(periods []*donav1.ComparedPeriod, s classify.Symptom) float64 {
	return logEvidence(periods, s, func(p *donav1.ComparedPeriod) table {
		canary, stable := p.GetCanary(), p.GetStable()
		return table{float64(find(canary, s).GetRequests()), float64(canary.GetRequests()), float64(find(stable, s).GetRequests()), float64(stable.GetRequests())}
	})
}

// average returns a quantity for both variants, with the same weight for a period on both
// sides (Mantel-Haenszel weights).
func average(periods []*donav1.ComparedPeriod, of func(*donav1.Cohort) float64) (canary, stable float64) {
	var total float64
	for _, p := range periods {
		weight := 1 / (1/float64(p.GetCanary().GetClients()) + 1/float64(p.GetStable().GetClients()))
		canary, stable, total = canary+weight*of(p.GetCanary()), stable+weight*of(p.GetStable()), total+weight
	}
	if total == 0 {
		return 0, 0
	}
	return canary / total, stable / total
}

func meanRates(periods []*donav1.ComparedPeriod, s classify.Symptom) (canary, stable float64) {
	return average(periods, func(c *donav1.Cohort) float64 { return meanRate(c, s) })
}

// requestRates gives every request the same weight.
func requestRates(periods []*donav1.ComparedPeriod, s classify.Symptom) (canary, stable float64) {
	return average(periods, func(c *donav1.Cohort) float64 {
		return float64(find(c, s).GetRequests()) / float64(max(c.GetRequests(), 1))
	})
}

// rates returns the rate of a symptom on the canary, and the rate to compare it with. That
// includes the errors that the canary repairs: a fix can turn a 500 into a 404, and a rejected
// login into a redirect.
func rates(periods []*donav1.ComparedPeriod, s classify.Symptom) (canary, baseline float64) {
	worse := min(s, classify.NotFound+1)
	if s == classify.Redirect {
		worse = classify.Redirect
	}
	canary, baseline = meanRates(periods, s)
	// Repaired failures count twice. They raise every other symptom, which the test takes for
	// evidence, so only the margin separates a hotfix from noise.
	return canary, baseline + repaired(periods, worse) + repaired(periods, min(s, classify.Failure+1))
}

// repaired is how much rarer the symptoms before a limit are on the canary.
func repaired(periods []*donav1.ComparedPeriod, limit classify.Symptom) float64 {
	canary, stable := average(periods, func(c *donav1.Cohort) (sum float64) {
		for s := range limit {
			sum += meanRate(c, s)
		}
		return sum
	})
	return max(0, stable-canary)
}
