package judge

import (
	"math"
	"slices"

	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// A proof shows that the old version works between failures of the new one, more often than
// chance or an outage explains.
const (
	// minAlternations is how often the new version must fail again after the old one has worked.
	minAlternations = 3
	// maxChance is the limit for Fisher's exact test. Each failure of the old version, up to
	// maxPenalties, divides it by penalty, because an unreliable dependency gives chance many attempts.
	maxChance    = 0.005
	penalty      = 20
	maxPenalties = 3

	// The alternations must outlast a restart, a stall or a slower recovery from an outage. If
	// the old version has not failed, urgentSeconds are enough after urgentFailures.
	lastingSeconds = 45
	urgentSeconds  = 10
	urgentFailures = 10

	// The failures of one stall begin within stallSeconds. If those are most of them, and at least
	// stallFailures, the others must be a proof by themselves.
	stallSeconds  = 5
	stallFailures = 5

	// If a crowd has had server errors, any client's request to the old version is a control.
	crowd = 5
)

// controlled leaves out the old version's outcomes that are no control for the failures. Another
// user's success says nothing about a deleted record or a wrong password.
func (h history) controlled() history {
	anyClient := len(h.failuresByClient()) >= crowd && (!isRefusal(h.symptom) || h.anyFailure(withoutUnit))
	failed := map[use]bool{}
	return h.where(func(e entry) bool {
		if e.failedWith(h.symptom) {
			failed[use{e.person, e.page}] = true
			failed[use{page: e.page}] = anyClient
		}
		comparable := failed[use{e.person, e.page}] || failed[use{page: e.page}]
		return !e.is(onOld) || e.is(fromTest) || comparable
	})
}

// oldFailed reports whether the old version did no better in an entry. Its other refusals are the
// users' ordinary mistakes.
func (h history) oldFailed(e entry) bool {
	return e.is(onOld) && (e.symptom == h.symptom || e.symptom <= classify.NotFound)
}

// oldFailsToo returns the time of the old version's latest outcome, if its last two failed.
func (h history) oldFailsToo() (second int64) {
	for _, e := range slices.Backward(h.entries) {
		switch {
		case !e.is(onOld):
		case e.worked(h.symptom):
			return 0
		case second != 0:
			return second
		default:
			second = int64(e.second)
		}
	}
	return 0
}

// Counts are the sampled responses of both versions.
type Counts struct {
	Failed, Worked, OldFailed, OldWorked int
	// Other and OldOther have another symptom, so they are no evidence either way.
	Other, OldOther int
}

// Requests returns the number of the new version's responses.
func (c Counts) Requests() int { return c.Failed + c.Worked + c.Other }

func (c *Counts) add(h history, e entry) {
	switch n := int(e.count); {
	case h.oldFailed(e):
		c.OldFailed += n
	case e.failedWith(h.symptom):
		c.Failed += n
	case !e.worked(h.symptom) && e.is(onOld):
		c.OldOther += n
	case !e.worked(h.symptom):
		c.Other += n
	case e.is(onOld):
		c.OldWorked += n
	default:
		c.Worked += n
	}
}

func (h history) counts() (c Counts) {
	for _, e := range h.entries {
		if !e.isRepetition() {
			c.add(h, e)
		}
	}
	return c
}

// An experiment is the outcomes from the old version's first until the new version's last failure.
type experiment struct {
	Counts
	alternations int
	seconds      uint32
	stalled      int // the most failures within stallSeconds
}

// withoutStall returns the counts that remain if one stall may have caused most failures.
func (x experiment) withoutStall() Counts {
	if x.stalled >= stallFailures && 2*x.stalled > x.Failed {
		x.Failed -= x.stalled
	}
	return x.Counts
}

func (h history) experiment() (x experiment) {
	var all Counts
	var began uint32
	tried := map[uint32]bool{} // the pages on which the old version has responded
	oldWorked := false
	var latest []uint32 // when the failures of the last stallSeconds began
	for _, e := range h.entries {
		if e.is(onOld) {
			if len(tried) == 0 {
				began = e.second
			}
			tried[e.page] = true
			oldWorked = e.worked(h.symptom)
		}
		untried := len(tried) == 0 || e.failed() && !tried[e.page]
		if untried || e.isRepetition() {
			continue
		}
		all.add(h, e)
		if !e.failedWith(h.symptom) {
			continue
		}
		x.Counts, x.seconds = all, e.second-began
		latest = append(slices.DeleteFunc(latest, func(second uint32) bool { return e.second-second >= stallSeconds }), e.second)
		x.stalled = max(x.stalled, len(latest))
		if oldWorked {
			x.alternations++
		}
		oldWorked = false
	}
	return x
}

// proves evaluates a controlled history. runStart is the index from which the symptom is suspected.
// immediate means that the scope has never worked on the new version, and is not merely unavailable.
// Unless retriesCount, it ignores the retries that have worked on the old version.
func (h history) proves(runStart int, immediate, retriesCount bool) bool {
	oldFailures, recovered := 0, 0
	for i, e := range h.entries {
		if h.oldFailed(e) {
			oldFailures++
			recovered = i + 1
		}
	}
	limit := maxChance / math.Pow(penalty, float64(min(oldFailures, maxPenalties)))
	for _, start := range slices.Compact([]int{0, recovered, runStart}) {
		period := h.from(start)
		if !retriesCount {
			period = period.withoutRepairs()
		}
		x := period.experiment()
		urgent := immediate || x.Failed >= urgentFailures && x.seconds >= urgentSeconds
		lasted := x.seconds >= lastingSeconds || urgent && oldFailures == 0
		repeated := lasted && x.alternations >= minAlternations
		if !immediate {
			x.Counts = x.withoutStall()
		}
		if repeated && x.oldIsMuchBetter() && x.chance() <= limit {
			return true
		}
	}
	return false
}

// oldIsMuchBetter reports whether the old version fails at most half as often.
func (c Counts) oldIsMuchBetter() bool {
	return 2*c.OldFailed*(c.Failed+c.Worked) <= c.Failed*(c.OldFailed+c.OldWorked)
}

func (c Counts) oldFailsAsOften() bool { return c.OldFailed > 1 && !c.oldIsMuchBetter() }

// chance is the probability that the old version has so few of the failures if both are alike.
func (c Counts) chance() (p float64) {
	failed, worked, old := c.Failed+c.OldFailed, c.Worked+c.OldWorked, c.OldFailed+c.OldWorked
	for k := max(0, old-worked); k <= c.OldFailed; k++ {
		p += math.Exp(logChoose(failed, k) + logChoose(worked, old-k) - logChoose(failed+worked, old))
	}
	return p
}

func logChoose(n, k int) float64 { return logFactorial(n) - logFactorial(k) - logFactorial(n-k) }

func logFactorial(n int) float64 {
	value, _ := math.Lgamma(float64(n + 1))
	return value
}
