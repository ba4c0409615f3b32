package comparison

import (
	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// FullShare is all traffic, in basis points.
const FullShare = 10_000

// levels are the rates from which a client counts as affected by a symptom. With only the
// first, all busy clients would be affected by background errors, on both variants.
var levels = [...]float64{0, 1.0 / 64, 1.0 / 8, 1.0 / 2}

// history is what one client experienced.
type history struct {
	requests int
	symptoms [classify.None]int
}

// reached holds, for each symptom, how many levels a client has reached in earlier periods.
type reached [classify.None]int

// find returns nil if the symptom did not occur.
func find(c *donav1.Cohort, s classify.Symptom) *donav1.SymptomCount { return findNamed(c, s.String()) }

func findNamed(c *donav1.Cohort, symptom string) *donav1.SymptomCount {
	for _, count := range c.GetSymptoms() {
		if count.GetSymptom() == symptom {
			return count
		}
	}
	return nil
}

func findOrAdd(c *donav1.Cohort, s classify.Symptom) *donav1.SymptomCount {
	count := find(c, s)
	if count == nil {
		count = &donav1.SymptomCount{Symptom: s.String()}
		c.Symptoms = append(c.Symptoms, count)
	}
	return count
}

// atLevel reads a list of counts by level, which may be empty.
func atLevel(counts []uint64, level int) uint64 {
	if level >= len(counts) {
		return 0
	}
	return counts[level]
}

func addAtLevels(counts []uint64, from, to int, n uint64) []uint64 {
	for level := from; level < to; level++ {
		if len(counts) != len(levels) {
			counts = make([]uint64, len(levels))
		}
		counts[level] += n
	}
	return counts
}

// addClients counts n clients with the same history, and updates earlier.
func addClients(c *donav1.Cohort, n uint64, h history, earlier *reached) {
	c.Clients += n
	for s := range classify.None {
		if h.symptoms[s] == 0 && earlier[s] == 0 {
			continue
		}
		rate, level := float64(h.symptoms[s])/float64(h.requests), 0
		for rate > 0 && level < len(levels) && rate >= levels[level] {
			level++
		}
		count := findOrAdd(c, s)
		count.ClientRates += rate * float64(n)
		count.EarlierClients = addAtLevels(count.EarlierClients, 0, earlier[s], n)
		count.Clients = addAtLevels(count.Clients, earlier[s], level, n)
		earlier[s] = max(earlier[s], level)
	}
}

// meanRate is the rate of a symptom if every client has the same weight.
func meanRate(c *donav1.Cohort, s classify.Symptom) float64 {
	return find(c, s).GetClientRates() / float64(max(c.GetClients(), 1))
}

// pair is a message with a cohort of each variant.
type pair interface {
	GetCanary() *donav1.Cohort
	GetStable() *donav1.Cohort
}

func side(p pair, canary bool) *donav1.Cohort {
	if canary {
		return p.GetCanary()
	}
	return p.GetStable()
}

func requestsOf(p pair) uint64 { return p.GetCanary().GetRequests() + p.GetStable().GetRequests() }
