package verdictsim

import (
	"fmt"
	"net/http"
	"slices"
	"time"
)

// The baseline is the plainest rule: it rolls back once over 5% of the new version's requests in a
// minute are server errors. It only observes a release, and continues after the promotion.
const (
	baselineLimit = 0.05
	// baselineLead is how much later than the baseline a rollback or a lasting warning may come.
	baselineLead = 2 * time.Minute
)

type servedRequest struct {
	at     time.Time
	client int
	failed bool // with a server error
	faulty bool // because of the release's fault
}

func (g *generatedSite) noteServed(x *exchange) {
	if x.client == ownRequest {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.served = append(g.lastMinute(), servedRequest{time.Now(), x.client, x.status >= http.StatusInternalServerError, x.faulty})
}

// lastMinute requires g.mu.
func (g *generatedSite) lastMinute() []servedRequest {
	first := slices.IndexFunc(g.served, func(r servedRequest) bool { return time.Since(r.at) < time.Minute })
	if first < 0 {
		return nil
	}
	return g.served[first:]
}

// applyBaseline is called once a minute, and when the release ends. A faulty release counts as stopped only
// for the errors that its fault causes.
func (g *generatedSite) applyBaseline() {
	g.mu.Lock()
	defer g.mu.Unlock()
	served, failed := g.lastMinute(), 0
	for _, r := range served {
		if r.failed && (r.faulty || g.plan.healthy()) {
			failed++
		}
	}
	if g.result.baselineStop == 0 && float64(failed) > baselineLimit*float64(len(served)) {
		g.result.baselineStop = time.Since(g.released)
	}
}

// failingUsers counts the clients that the fault gave a server error in the last minute. It requires g.mu.
func (g *generatedSite) failingUsers() int {
	clients := map[int]bool{}
	for _, r := range g.lastMinute() {
		if r.failed && r.faulty {
			clients[r.client] = true
		}
	}
	return len(clients)
}

// stoppedBy reports whether the release was rolled back by a time, or has had a warning ever since.
func (r releaseResult) stoppedBy(limit time.Duration) bool {
	inTime := func(at time.Duration) bool { return at > 0 && at <= limit }
	return inTime(r.rollbackAfter) || inTime(r.warnedSince)
}

func printBaseline(results map[uint64]releaseResult) {
	const never = 100 * time.Hour
	fmt.Println("\n| Releases | Count | The baseline rolls back | Of those, rolled back or lastingly warned about | Within two minutes of the baseline | Promoted while several users got server errors |")
	fmt.Println("|---|---|---|---|---|---|")
	for _, group := range slices.Concat(healthyGroups(), faultyGroups()) {
		var releases, stopped, ever, inTime, promotedFailing int
		for seed, r := range results {
			if !group.contains(generateRelease(seed)) {
				continue
			}
			releases++
			promotedFailing += oneIf(r.promotedFailing)
			if r.baselineStop > 0 {
				stopped++
				ever += oneIf(r.stoppedBy(never))
				inTime += oneIf(r.stoppedBy(r.baselineStop + baselineLead))
			}
		}
		fmt.Printf("| %s | %d | %d | %d | %d | %d |\n", group.name, releases, stopped, ever, inTime, promotedFailing)
	}
}

func oneIf(condition bool) int {
	if condition {
		return 1
	}
	return 0
}
