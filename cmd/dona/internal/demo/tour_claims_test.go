package demo

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/residency/residencyreport"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// got is the reading of an instance that confirmed n orders, which came from its usual caller.
func got(name, variant, region, origin string, n int) reading {
	return reading{
		instanceConfig{Service: name, Variant: variant, Region: region, Caller: "caller"},
		instanceCounts{Orders: map[string]int{origin: n}, Callers: map[string]int{"caller": n}, Confirmed: n},
	}
}

func hundred(readings ...reading) batch { return batch{measurement: readings, sent: 100} }

func failing(n int, b batch) batch {
	b.sent -= n
	for range n {
		b.note(errors.New("status 502"))
	}
	return b
}

// flaggedUsers is a batch in which the flag was on for n users, starting with first.
func flaggedUsers(first, n int) batch {
	r := got(payments, original, euRegion, euRegion, 100)
	r.Flagged = map[string]int{}
	for i := range n {
		r.Flagged[fmt.Sprint("user-", first+i)] = 1
	}
	return hundred(r)
}

func TestTourClaims(t *testing.T) {
	inEU := func(name string, n int) reading { return got(name, original, euRegion, euRegion, n) }
	leaked := got(payments, original, usRegion, euRegion, 1)
	paidIn := func(region string, n int) reading { return got(payments, original, region, usRegion, n) }
	canary := func(variant string, n int) reading { return got(service, variant, euRegion, euRegion, n) }
	anonymous := inEU(payments, 100)
	anonymous.Callers = map[string]int{"caller": 99, "": 1}
	allHops := hundred(inEU(front, 100), inEU(service, 100), inEU(payments, 100))
	spread, local := hundred(paidIn(usRegion, 15), paidIn(euRegion, 85)), hundred(paidIn(usRegion, 100))
	some, promoted := hundred(canary(losesOrders, 10)), hundred(canary(keepsOrders, 100), inEU(payments, 100))
	plugin := func(state string, pid int32) *donav1.PluginStatus {
		return &donav1.PluginStatus{State: state, Pid: pid}
	}
	aroundB := slices.Repeat([]string{"A", "C"}, 6)
	records := func(verified bool, count, failed uint64) *residencyreport.Report {
		return &residencyreport.Report{Verified: verified, Flows: []residencyreport.Flow{{Count: count, Failed: failed}}}
	}
	python := func(sent int, eu, us string, plaintext int) Claim {
		return pythonServed(batch{sent: sent}, map[string]string{euRegion: eu, usRegion: us}, plaintext)
	}
	type totals = residencyreport.Totals
	proven := func(sums totals, withNetworks bool) Claim {
		return boundaryProven(&residencyreport.Report{Verified: true, Totals: sums}, withNetworks)
	}

	for name, c := range map[string]struct {
		right Claim
		wrong map[string]Claim
	}{
		"hops": {everyHopVerified(allHops), map[string]Claim{
			"a hop is skipped":          everyHopVerified(hundred(inEU(front, 100), inEU(payments, 100))),
			"a call has no certificate": everyHopVerified(hundred(inEU(front, 100), inEU(service, 100), anonymous)),
			"an order fails":            everyHopVerified(failing(1, allHops)),
			"no order is sent":          everyHopVerified(batch{}),
		}},
		"denial": {othersDenied(403, 403), map[string]Claim{
			"plaintext is admitted":       othersDenied(200, 403),
			"another service is admitted": othersDenied(403, 200),
		}},
		"python": {python(2, "eu-west edge\n", "us-east edge\n", 403), map[string]Claim{
			"a call leaves its region": python(2, "", "eu-west edge\nus-east edge\n", 403),
			"a call has no identity":   python(2, "eu-west None\n", "us-east edge\n", 403),
			"a call is not logged":     python(3, "eu-west edge\n", "us-east edge\n", 403),
			"plaintext is admitted":    python(2, "eu-west edge\n", "us-east edge\n", 200),
		}},
		"flag": {flagReachedSome(flaggedUsers(0, 24), flaggedUsers(0, 24)), map[string]Claim{
			"no user":           flagReachedSome(flaggedUsers(0, 0), flaggedUsers(0, 0)),
			"every user":        flagReachedSome(flaggedUsers(0, 100), flaggedUsers(0, 100)),
			"other users":       flagReachedSome(flaggedUsers(0, 24), flaggedUsers(1, 24)),
			"an EU order fails": flagReachedSome(failing(1, flaggedUsers(0, 24)), flaggedUsers(0, 24)),
			"a US order fails":  flagReachedSome(flaggedUsers(0, 24), failing(1, flaggedUsers(0, 24))),
		}},
		"strategy": {strategyApplied(spread, local), map[string]Claim{
			"one order goes elsewhere": strategyApplied(spread, hundred(paidIn(usRegion, 99), paidIn(euRegion, 1))),
			"nothing changes":          strategyApplied(local, local),
		}},
		"probe": {probeEjected(hundred(paidIn(euRegion, 100))), map[string]Claim{
			"the instance is still used": probeEjected(hundred(paidIn(euRegion, 100), paidIn(usRegion, 1))),
			"an order is lost":           probeEjected(hundred(paidIn(euRegion, 99))),
		}},
		"processes": {ownProcesses(1, plugin("ready", 2), plugin("ready", 3)), map[string]Claim{
			"in the host": ownProcesses(1, plugin("ready", 1)),
			"shared":      ownProcesses(1, plugin("ready", 2), plugin("ready", 2)),
			"no process":  ownProcesses(1, plugin("ready", 0)),
			"not ready":   ownProcesses(1, plugin("backoff", 2)),
		}},
		"rollback": {canaryContained(some, allHops), map[string]Claim{
			"it never got an order": canaryContained(allHops, allHops),
			"it got every order":    canaryContained(hundred(canary(losesOrders, 100)), allHops),
			"it still gets orders":  canaryContained(some, some),
			"a later order fails":   canaryContained(some, failing(1, allHops)),
		}},
		"promotion": {canaryServesAll(allHops, promoted), map[string]Claim{
			"the old version serves": canaryServesAll(allHops, allHops),
			"orders are lost":        canaryServesAll(allHops, hundred(canary(keepsOrders, 100), inEU(payments, 99))),
			"an order fails":         canaryServesAll(failing(1, allHops), promoted),
		}},
		"outage": {failedInside(failing(100, hundred(inEU(service, 100)))), map[string]Claim{
			"a call leaves":        failedInside(failing(100, hundred(inEU(service, 100), leaked))),
			"an order succeeds":    failedInside(failing(99, hundred(inEU(service, 100)))),
			"an earlier hop fails": failedInside(failing(100, hundred(inEU(front, 100)))),
		}},
		"the other region": {servedOutside(local), map[string]Claim{
			"it is down too": servedOutside(failing(100, hundred())),
			"it is not used": servedOutside(spread),
		}},
		"residency": {nothingLeft(allHops.measurement), map[string]Claim{
			"a call left":        nothingLeft(measurement{inEU(front, 100), leaked}),
			"nothing is counted": nothingLeft(nil),
		}},
		"pool": {rotated(aroundB, map[string]int{"A": 6, "B": 0, "C": 6}, "A", "C"), map[string]Claim{
			"the dead proxy is used": rotated(aroundB, map[string]int{"A": 6, "B": 1, "C": 5}, "A", "C"),
			"no rotation":            rotated(aroundB, map[string]int{"A": 12, "B": 0, "C": 0}, "A", "C"),
			"the counts differ":      rotated(aroundB, map[string]int{"A": 6, "B": 0, "C": 5}, "A", "C"),
			"a request fails":        rotated(aroundB[1:], map[string]int{"A": 5, "B": 0, "C": 6}, "A", "C"),
		}},
		"records": {recordsMatch(records(true, 305, 5), 300), map[string]Claim{
			"a call is missing": recordsMatch(records(true, 299, 0), 300),
			"a call is extra":   recordsMatch(records(true, 301, 0), 300),
			"not verified":      recordsMatch(records(false, 300, 0), 300),
			"both are empty":    recordsMatch(records(true, 0, 0), 0),
		}},
		"boundary": {proven(totals{Bounded: 9, Inside: 9}, true), map[string]Claim{
			"a crossing":    proven(totals{Bounded: 9, Inside: 8, Crossing: 1}, true),
			"an exception":  proven(totals{Bounded: 9, Inside: 8, Exception: 1}, true),
			"a transition":  proven(totals{Bounded: 9, Inside: 8, Transition: 1}, true),
			"only declared": proven(totals{Bounded: 9, Inside: 8, Declared: 1}, true),
			"not verified":  boundaryProven(&residencyreport.Report{Totals: totals{Bounded: 9, Inside: 9}}, true),
		}},
		"boundary without networks": {proven(totals{Bounded: 9, Declared: 9}, false), map[string]Claim{
			"no call": proven(totals{}, false),
		}},
	} {
		if !c.right.OK {
			t.Errorf("%s: right measurements fail: %s", name, c.right.Text)
		}
		for fault, claim := range c.wrong {
			if claim.OK {
				t.Errorf("%s: %s, but the claim is true: %s", name, fault, claim.Text)
			}
		}
	}
	if text := everyHopVerified(failing(1, allHops)).Text; !strings.Contains(text, "1 of 100 orders failed, the first with: status 502") {
		t.Errorf("the claim does not explain its failure: %s", text)
	}
}
