//go:build linux

package soak

import (
	"slices"
	"time"
)

// deliveryTime is longer than the time in which a page excuses a call by earlier rules.
const deliveryTime = 7 * time.Second

// endPeriod pauses the traffic between two periods, so that their totals can be exact.
func (r *rulesRun) endPeriod(verdicts ...string) {
	r.traffic.Lock()
	defer r.traffic.Unlock()
	r.requests.Wait()
	r.auditor.endPeriod(verdicts...)
	r.auditor.beginPeriod()
}

// runConfirmed runs actions while a network confirms every caller's region. Only then can a page be
// green, and the random rules seldom stay that way. It ends with the initial rules.
func (r *rulesRun) runConfirmed(s rulesScenario) {
	initial := initialRules()
	confirmed := initial.with(func(r rules) { r.places["search"] = place{"eu-west", "eu-west"} })
	exempt := confirmed.with(func(r rules) { r.services["rates"] = serviceRules{exception: true} })
	grant := []change{{"exception", "policy set rates --cross-boundary=true", exempt}}
	revoke := []change{{"exception", "policy set rates --cross-boundary=false", confirmed}}
	caller := []string{"shop", "billing", "search"}[s.seed%3] // inside the boundary
	period := func(name string, act func(), verdicts ...string) {
		r.history.event("STEP  %s", name)
		act()
		r.settle()
		r.endPeriod(verdicts...)
	}
	move := func(to rules) func() {
		return func() { ruleActions[wrongRegion].run(r, step{caller: "search", changes: []change{{result: to}}}) }
	}
	restart := func(abrupt bool) func() {
		return func() {
			r.stopCaller(step{caller: caller, abrupt: abrupt})
			r.startCaller(caller)
		}
	}

	period("search moves into a network", move(confirmed))
	period(caller+" restarts", restart(false), "contained")
	period(caller+" is killed", restart(true), "nothing_left")
	period(caller+" misses the end of an exception", func() {
		r.applyChanges(step{changes: grant})
		r.awaitPropagation()
		defer r.cutOff(step{caller: caller, abrupt: s.seed%4 < 2})()
		r.applyChanges(step{changes: revoke})
		time.Sleep(deliveryTime)
		r.endPeriod()
		time.Sleep(exposure)
		r.endPeriod() // only the missing caller knows that calls have left in this period
		time.Sleep(exposure)
	}, "crossed")
	period("a restore loses calls that left", func() {
		r.restoreAfter(s.store, step{caller: caller, changes: revoke}, func() {
			r.endPeriod()
			r.applyChanges(step{changes: grant})
			time.Sleep(exposure)
			r.endPeriod("exception")
		})
	})
	period("the operator forgets the killed callers", func() { r.dona("caller forget --all --reason soak") })
	period("nothing happens", func() {}, "contained")
	period("search moves back", move(initial))
}

// leaves reports whether a call goes from inside a boundary to an endpoint outside it.
func (r rules) leaves(caller string, endpoint instance) bool {
	declared, byAddress := r.regionsOf(caller)
	return slices.ContainsFunc([]string{declared, byAddress}, func(own string) bool {
		boundary := r.regions[own].boundary
		return boundary != "" && boundary != r.regions[endpoint.region].boundary
	})
}

// servedCalls requires that recording has stopped. A call has left only if it did by all rules of its time.
func (l *ruleLog) servedCalls() servedCalls {
	calls := servedCalls{services: ruleServices, answered: l.answeredCalls()}
	for _, a := range l.arrivals {
		c := servedCall{span: a.span, service: a.endpoint.service}
		stays := func(e edition) bool { return !e.leaves(a.caller, a.endpoint) }
		c.left = !slices.ContainsFunc(l.during(c.recorded()), stays)
		calls.received = append(calls.received, c)
	}
	return calls
}
