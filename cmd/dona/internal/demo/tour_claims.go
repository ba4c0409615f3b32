package demo

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/residency/residencyreport"
	"github.com/dodona-project/dodona/internal/testing/pooldemo"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Each claim's text has the measured numbers, so that it also explains a failure.

// everyHopVerified requires that each service got every order, from the hop before it.
func everyHopVerified(b batch) Claim {
	ok := true
	var counts []string
	for _, name := range chain {
		verified := b.sum(where{service: name}, func(r reading) int { return r.Callers[r.Caller] })
		ok = ok && verified == b.sent && b.orders(where{service: name}) == b.sent
		counts = append(counts, fmt.Sprint(name, " ", verified))
	}
	return b.claim(ok, "%d orders; calls with the right caller's certificate: %s", b.sent, strings.Join(counts, ", "))
}

// othersDenied takes the statuses of two direct calls to payments.
func othersDenied(plaintext, wrongIdentity int) Claim {
	return Claim{plaintext == http.StatusForbidden && wrongIdentity == http.StatusForbidden,
		fmt.Sprintf("%s returns %d to a call without a certificate, and %d to one with that of %s", payments, plaintext, wrongIdentity, front)}
}

// flagReachedSome requires about flagPercent of the users, and the same ones in both regions.
func flagReachedSome(eu, us batch) Claim {
	inEU, inUS := eu.flagged(), us.flagged()
	both := 0
	for user := range inEU {
		both += min(inUS[user], 1)
	}
	plausible := len(inEU) >= flagPercent*users/200 && len(inEU) <= 2*flagPercent*users/100
	c := eu.claim(plausible && maps.Equal(inEU, inUS), "%s saw it on for %d of %d users in the EU, and for %d in the US; %d are the same users",
		payments, len(inEU), eu.sent, len(inUS), both)
	return us.claim(c.OK, "%s", c.Text)
}

// strategyApplied compares the US orders before and after the strategy was chosen.
func strategyApplied(before, after batch) Claim {
	local := where{service: payments, region: usRegion}
	was, is := before.ordersFrom(usRegion, local), after.ordersFrom(usRegion, local)
	return after.claim(is == after.sent && was < is, "strategy: %s in %s now gets %d of %d US orders; with %s it got %d", payments, usRegion, is, after.sent, evenStrategy, was)
}

func probeEjected(b batch) Claim {
	ejected, healthy := b.orders(where{service: payments, region: usRegion}), b.orders(where{service: payments, region: euRegion})
	return b.claim(ejected == 0 && healthy == b.sent, "probe: the failing instance is ejected and gets %d of %d US orders; %s gets %d", ejected, b.sent, euRegion, healthy)
}

// ownProcesses requires that each plugin runs in a process of its own.
func ownProcesses(host int, plugins ...*donav1.PluginStatus) Claim {
	ok := true
	pids := []int{0, host}
	var names []string
	for _, p := range plugins {
		pid := int(p.GetPid())
		ok = ok && p.GetState() == "ready" && !slices.Contains(pids, pid)
		pids = append(pids, pid)
		names = append(names, fmt.Sprintf("%s/%s (pid %d)", p.GetKind(), p.GetName(), pid))
	}
	return Claim{ok, "running: " + strings.Join(names, ", ")}
}

// canaryContained takes the orders during a bad release, and after its rollback.
func canaryContained(during, after batch) Claim {
	canary := where{service: service, variant: losesOrders}
	harmed, later := during.orders(canary), after.orders(canary)
	ok := harmed > 0 && harmed < during.sent && later == 0
	c := during.claim(ok, "%s got %d of %d orders during its release, and %d of the next %d", losesOrders, harmed, during.sent, later, after.sent)
	return after.claim(c.OK, "%s", c.Text)
}

// canaryServesAll takes the orders during a good release, and after its promotion.
func canaryServesAll(during, after batch) Claim {
	served, paid := after.orders(where{service: service, variant: keepsOrders}), after.orders(where{service: payments})
	c := during.claim(served == after.sent && paid == after.sent, "%d of %d orders failed during its release; %s got %d of the next %d, and %s %d",
		during.failed, during.sent, keepsOrders, served, after.sent, payments, paid)
	return after.claim(c.OK, "%s", c.Text)
}

// failedInside requires that the EU's orders reached the hop before the lost service, and went no further.
func failedInside(eu batch) Claim {
	reached, left := eu.orders(where{service: service, region: euRegion}), eu.orders(where{region: usRegion})
	failedThere := eu.sent > 0 && eu.failed == eu.sent && reached == eu.sent
	return Claim{failedThere && left == 0,
		fmt.Sprintf("%d of %d EU orders fail; %s in %s got %d, and the servers in %s got %d", eu.failed, eu.sent, service, euRegion, reached, usRegion, left)}
}

func servedOutside(us batch) Claim {
	paid := us.orders(where{service: payments, region: usRegion})
	return us.claim(paid == us.sent, "%s in %s is healthy: it served %d of %d US orders", payments, usRegion, paid, us.sent)
}

// nothingLeft takes the counts of the whole tour.
func nothingLeft(m measurement) Claim {
	inside, outside := m.ordersFrom(euRegion, where{region: euRegion}), m.ordersFrom(euRegion, where{region: usRegion})
	return Claim{inside > 0 && outside == 0,
		fmt.Sprintf("calls for EU orders since the start: %d to servers in %s, %d to servers in %s", inside, euRegion, outside, usRegion)}
}

// rotated requires a whole batch that only the live proxies carried, each some of it. carried has
// the proxies' own counts.
func rotated(used []string, carried map[string]int, live ...string) Claim {
	total := 0
	ok := len(used) == pooldemo.BatchSize
	var counts []string
	for _, name := range slices.Sorted(maps.Keys(carried)) {
		total += carried[name]
		ok = ok && (carried[name] > 0) == slices.Contains(live, name)
		counts = append(counts, fmt.Sprint(name, " ", carried[name]))
	}
	return Claim{ok && total == len(used), fmt.Sprintf("%d of %d requests succeed, through %s; the proxies counted %s",
		len(used), pooldemo.BatchSize, strings.Join(used, " "), strings.Join(counts, ", "))}
}

// recordsMatch compares the successful calls in the signed records with the servers' own counts.
func recordsMatch(r *residencyreport.Report, served int) Claim {
	var recorded uint64
	for _, f := range r.Flows {
		recorded += f.Count - f.Failed
	}
	return Claim{r.Verified && served > 0 && recorded == uint64(served),
		fmt.Sprintf("the signed records have %d successful calls, and the servers counted %d", recorded, served)}
}

// boundaryProven requires that no call left. With networks, no region may be only declared. On a
// starved machine, the conclusion can also mention a gap, which is no failure.
func boundaryProven(r *residencyreport.Report, withNetworks bool) Claim {
	t := r.Totals
	left := t.Crossing + t.Exception + t.Transition
	confirmed := (t.Inside > 0 && t.Declared == 0) || !withNetworks
	stayed := t.Bounded > 0 && left == 0
	return Claim{r.Verified && stayed && confirmed, r.Conclusion}
}
