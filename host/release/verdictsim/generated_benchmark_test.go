package verdictsim

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"testing"
)

var (
	releaseCount   = flag.Uint64("releases", 0, "run this many generated releases, from -seed, and print their rates")
	onlyHealthy    = flag.Bool("healthy", false, "skip the faulty ones among the generated releases")
	onlyFaulty     = flag.Bool("faulty", false, "skip the healthy ones")
	withoutInspect = flag.Bool("no-inspect", false, "turn inspect off in the settings of a new site")
)

func skipsRelease(healthy bool) bool {
	if healthy {
		return *onlyFaulty
	}
	return *onlyHealthy
}

// A releaseGroup is a row of the results. A release can be in several.
type releaseGroup struct {
	name     string
	contains func(releasePlan) bool
}

func healthyGroups() []releaseGroup {
	groups := []releaseGroup{
		{"All", releasePlan.healthy},
		{"Unchanged, without an outage", func(p releasePlan) bool { return p.healthy() && p.fix == "" && !p.hasOutage() }},
		{"Unchanged, with an outage", func(p releasePlan) bool { return p.healthy() && p.fix == "" && p.hasOutage() }},
		{"With failures that a retry repairs", func(p releasePlan) bool { return p.healthy() && p.rejectsFirstAttempts() }},
		{"With a stale tab", func(p releasePlan) bool { return p.healthy() && p.has(staleTab) }},
		{"With clients that have no unit", func(p releasePlan) bool { return p.healthy() && p.withoutUnits }},
		{"With a path for each user", func(p releasePlan) bool { return p.healthy() && p.ownPaths }},
		{"With one stall or burst", func(p releasePlan) bool { return p.crowd.rate > 0 }},
		{"Likewise, at 1,000 requests a second", func(p releasePlan) bool { return p.crowd.rate == 1000 }},
		{"Likewise, with background errors", func(p releasePlan) bool { return p.crowd.background > 0 }},
	}
	for _, f := range fixes {
		groups = append(groups, releaseGroup{"With " + string(f), func(p releasePlan) bool { return p.fix == f }})
	}
	return groups
}

func faultyGroups() (groups []releaseGroup) {
	add := func(name string, contains func(releasePlan) bool) {
		groups = append(groups, releaseGroup{name, func(p releasePlan) bool { return !p.healthy() && contains(p) }})
	}
	add("All", func(releasePlan) bool { return true })
	add("1 or 2 users", func(p releasePlan) bool { return p.users < 4 })
	add("4 or more users, a usual route always fails", func(p releasePlan) bool { return p.users >= 4 && p.fault.breaksUsualRoute() })
	add("Likewise, without slowness", func(p releasePlan) bool {
		return p.users >= 4 && p.fault.breaksUsualRoute() && p.fault.symptom != "slow"
	})
	add("4 or more users, it fails half the time", func(p releasePlan) bool { return p.users >= 4 && p.fault.share == 0.5 })
	add("Saves fail, and each user has their own path", func(p releasePlan) bool { return p.ownPaths })
	add("Thin errors on all routes", func(p releasePlan) bool { return p.fault.isThin() })
	add("Crashes", func(p releasePlan) bool { return p.fault.symptom == crashes })
	add("Only two users meet it", func(p releasePlan) bool { return p.fault.users == 2 })
	add("A rare route of one-time visitors", func(p releasePlan) bool { return p.fault.action == loadIcon })
	add("Lost sessions", func(p releasePlan) bool { return p.fault.symptom == lostSessions })
	add("The old version then refuses saves", func(p releasePlan) bool { return p.fault.migrates })
	add("Clients that have no unit", func(p releasePlan) bool { return p.withoutUnits })
	add("Met during the steps", func(p releasePlan) bool { return p.fault.delay == 0 && p.absence == 0 })
	add("Met when the users return", func(p releasePlan) bool { return p.absence > 0 })
	add("Begins while the promoted version is in use", func(p releasePlan) bool { return p.fault.delay > 0 && p.absence == 0 })
	for _, symptom := range slices.Sorted(maps.Keys(symptoms)) {
		add("`"+symptom+"`", func(p releasePlan) bool { return p.fault.symptom == symptom })
	}
	return groups
}

// groupTotals counts each release once, by the first of these outcomes that applies.
type groupTotals struct {
	releases int

	otherCause, rolledBack, stuck, warned, quiet int

	returned         int   // after a rollback, to the new version
	withOldPages     int   // releases that stayed promoted
	failed           []int // of each release that was rolled back
	promotionSeconds []int
}

func (g releaseGroup) totals(results map[uint64]releaseResult) (n groupTotals) {
	for seed, r := range results {
		if !g.contains(generateRelease(seed)) {
			continue
		}
		n.releases++
		switch {
		case r.otherCause:
			n.otherCause++
		case r.rolledBack:
			n.rolledBack++
			n.failed = append(n.failed, r.failed)
		case r.stuck():
			n.stuck++
		case r.warning != "":
			n.warned++
		default:
			n.quiet++
		}
		if r.returned {
			n.returned++
		}
		if !r.rolledBack && r.oldPages > 0 {
			n.withOldPages++
		}
		if r.promotedAfter > 0 {
			n.promotionSeconds = append(n.promotionSeconds, int(r.promotedAfter.Seconds()))
		}
	}
	return n
}

func medianAndP95(values []int) string {
	if len(values) == 0 {
		return ""
	}
	slices.Sort(values)
	return fmt.Sprintf("%d, %d", values[len(values)/2], values[len(values)*95/100])
}

// TestGeneratedReleases is a benchmark of the decision. With -v, it logs each plan and its result.
func TestGeneratedReleases(t *testing.T) {
	if *releaseCount == 0 {
		t.Skip("run it with -releases N")
	}
	results := map[uint64]releaseResult{}
	for seed := *firstSeed; seed < *firstSeed+*releaseCount; seed++ {
		p := generateRelease(seed)
		if skipsRelease(p.healthy()) {
			continue
		}
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			results[seed] = p.run(t)
			t.Logf("seed=%d %s %s", seed, p, results[seed])
		})
	}
	fmt.Println("| Healthy releases | Count | Rolled back | Stuck | Warned | Old version served pages | Seconds to promote: median, p95 |")
	fmt.Println("|---|---|---|---|---|---|---|")
	for _, group := range healthyGroups() {
		n := group.totals(results)
		fmt.Printf("| %s | %d | %d | %d | %d | %d | %s |\n", group.name, n.releases, n.rolledBack, n.stuck, n.warned, n.withOldPages, medianAndP95(n.promotionSeconds))
	}
	fmt.Println("\n| Faulty releases | Count | Rolled back | Of those, undone | Rolled back for another cause | Not promoted | Warned | Missed | Failed requests until the rollback: median, p95 |")
	fmt.Println("|---|---|---|---|---|---|---|---|---|")
	for _, group := range faultyGroups() {
		n := group.totals(results)
		fmt.Printf("| %s | %d | %d | %d | %d | %d | %d | %d | %s |\n", group.name, n.releases, n.rolledBack, n.returned, n.otherCause, n.stuck, n.warned, n.quiet, medianAndP95(n.failed))
	}
	printNotifications(results)
	printBaseline(results)
}

// printNotifications counts the releases by what their receivers got, apart from the promotion.
func printNotifications(results map[uint64]releaseResult) {
	oneCause := func(p releasePlan) bool { return !p.hasOutage() && !p.fault.migrates }
	fmt.Println("\n| Releases | Count | Notified of anything | Of a warning or a rollback | More than three times | An alarm, but no notification | Most words |")
	fmt.Println("|---|---|---|---|---|---|---|")
	for _, group := range []struct {
		name     string
		contains func(releasePlan, releaseResult) bool
	}{
		{"Healthy, without an outage", func(p releasePlan, _ releaseResult) bool { return p.healthy() && !p.hasOutage() }},
		{"Healthy, with an outage", func(p releasePlan, _ releaseResult) bool { return p.healthy() && p.hasOutage() }},
		{"Rolled back, with one fault", func(p releasePlan, r releaseResult) bool { return r.rolledBack && oneCause(p) }},
		{"Rolled back, with an outage or a migration too", func(p releasePlan, r releaseResult) bool { return r.rolledBack && !oneCause(p) }},
		{"Faulty, and not rolled back", func(p releasePlan, r releaseResult) bool { return !p.healthy() && !r.rolledBack }},
	} {
		var releases, notified, warned, often, silent, words int
		for seed, r := range results {
			if !group.contains(generateRelease(seed), r) {
				continue
			}
			trouble := len(r.notifiedOfTrouble())
			releases++
			notified += min(trouble, 1)
			warned += min(len(r.notified.where(notification.warns)), 1)
			words = max(words, r.mostWords)
			if trouble > 3 {
				often++
			}
			if trouble == 0 && r.warning != "" {
				silent++
			}
		}
		fmt.Printf("| %s | %d | %d | %d | %d | %d | %d |\n", group.name, releases, notified, warned, often, silent, words)
	}
}
