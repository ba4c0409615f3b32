//go:build linux

package soak

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"
)

const (
	// propagationTime is how long after its acknowledgement a connected caller may miss a rule.
	// On a starved machine, it is up to three times as long.
	propagationTime = 2 * time.Second

	// reconnectTime is how much longer a caller counts as cut off than it is. It dials every few seconds.
	reconnectTime = 8 * time.Second

	// cacheWait is how long a starting caller must wait for a reachable host before it uses its cache.
	cacheWait = 2 * time.Second
)

// edition is a state of the rules. It may apply from the start of its command until the next
// one is acknowledged.
type edition struct {
	span
	rules
}

// arrival is a call that a server received. Its span starts when the observer sent the request.
type arrival struct {
	span
	delivery
}

// ruleLog adds the rules and the servers' calls to a history, whose lock it shares. The history
// has a caller's restart only if it has lost its cache.
type ruleLog struct {
	*history
	editions []edition
	arrivals []arrival
}

func newRuleLog(h *history) *ruleLog {
	return &ruleLog{history: h, editions: []edition{{span{0, forever}, initialRules()}}}
}

func (l *ruleLog) propose(c change) (acknowledge func()) {
	defer l.lock()()
	previous := len(l.editions) - 1
	l.editions = append(l.editions, edition{span{l.now(), forever}, c.result})
	return func() {
		defer l.lock()()
		l.editions[previous].end = l.now()
	}
}

func (l *ruleLog) current() rules {
	defer l.lock()()
	return l.editions[len(l.editions)-1].rules
}

func (l *ruleLog) received(d delivery, sent time.Duration) {
	defer l.lock()()
	l.arrivals = append(l.arrivals, arrival{span{sent, l.now()}, d})
}

// delivered returns the time whose rules a connected caller must have at a later time.
func (l *ruleLog) delivered(at time.Duration) time.Duration {
	return at - propagationTime - l.starvedTime(span{at - 2*propagationTime, at})
}

// known returns the time whose rules a caller must have during a call. That is earlier if the
// caller has been cut off ever since: by its link, or because the hosts had no routes to serve.
// Being stopped counts only if a start has then reached no host.
func (l *ruleLog) known(caller string, call span) time.Duration {
	known := l.delivered(call.start)
	var cutOff []span
	for _, s := range slices.Concat(l.outages[faultOn+caller], l.outages[storeData]) {
		cutOff = append(cutOff, span{s.start, min(s.end, call.end) + reconnectTime})
	}
	for _, s := range l.outages[caller] {
		started := span{s.end, s.end}
		mayUseCache := s.end <= call.end-cacheWait || l.down(faultOn+caller, started) || l.down(storeData, started)
		if mayUseCache {
			cutOff = append(cutOff, span{s.start, min(s.end, call.end) + cacheWait})
		}
	}
	for {
		i := slices.IndexFunc(cutOff, func(s span) bool { return s.overlaps(span{known, call.end}) && l.delivered(s.start) < known })
		if i < 0 {
			return known
		}
		known = l.delivered(cutOff[i].start)
	}
}

func (l *ruleLog) propagated() bool {
	defer l.lock()()
	return len(l.during(span{l.delivered(l.now()), l.now()})) == 1
}

func (l *ruleLog) knownToAll(since time.Duration) bool {
	defer l.lock()()
	return !slices.ContainsFunc(ruleCallers, func(caller string) bool { return l.known(caller, span{l.now(), l.now()}) < since })
}

// during returns the editions that may have applied at some time of s, oldest first.
func (l *ruleLog) during(s span) []edition {
	return slices.DeleteFunc(slices.Clone(l.editions), func(e edition) bool { return !e.overlaps(s) })
}

// permitted returns the editions that a caller may follow during a call.
func (l *ruleLog) permitted(caller string, call span) []edition {
	return l.during(span{l.known(caller, call), call.end})
}

// entitledServed checks that each caller's latest request has succeeded, where the rules entitle it.
func (l *ruleLog) entitledServed(since time.Duration) error {
	current := l.current()
	defer l.lock()()
	latest := map[[2]string]request{}
	for _, r := range l.requests {
		if path := [2]string{r.caller, r.service}; r.start >= max(since, latest[path].start) {
			latest[path] = r
		}
	}
	for _, caller := range ruleCallers {
		for _, target := range targetsOf(caller) {
			if r := latest[[2]string{caller, target}]; current.entitles(caller, target) && r.status != http.StatusOK {
				return fmt.Errorf("%s calls %s and gets %d %s", caller, target, r.status, r.body)
			}
		}
	}
	return nil
}

// ruleTally shows how much a run has tested.
type ruleTally struct {
	calls, late         int // that the servers received; late ones followed permitted earlier rules
	canary, feature     int // calls
	forbidden, entitled int // requests
}

// judge requires that recording has stopped.
func (l *ruleLog) judge() (verdict, ruleTally) {
	var tally ruleTally
	v := verdict{began: l.began, violations: slices.Concat(l.violations, l.judgeArrivals(&tally), l.judgeRequests(&tally))}
	if len(v.violations) == 0 && 10*min(tally.forbidden, tally.entitled) < len(l.requests) {
		text := fmt.Sprintf("of %d requests, only %d had to be denied and %d to be served", len(l.requests), tally.forbidden, tally.entitled)
		v.violations = append(v.violations, violation{l.began, noVerdict, text})
	}
	if len(v.violations) == 0 && min(tally.canary, tally.feature) == 0 {
		text := fmt.Sprintf("%d calls reached the canary and %d had the feature, so there was nothing to take back", tally.canary, tally.feature)
		v.violations = append(v.violations, violation{l.began, noVerdict, text})
	}
	return v, tally
}

// judgeArrivals finds the calls that went where the rules forbid.
func (l *ruleLog) judgeArrivals(tally *ruleTally) (violations []violation) {
	for _, a := range l.arrivals {
		tally.calls++
		if a.endpoint == ruleCanary {
			tally.canary++
		}
		if a.feature {
			tally.feature++
		}
		allows := func(e edition) bool { return e.forbidsDelivery(a.delivery) == "" }
		switch permitted := l.permitted(a.caller, a.span); {
		case !slices.ContainsFunc(permitted, allows):
			oldest := permitted[0].rules
			text := fmt.Sprintf("%s (%s) reached %s against %s", a.caller, oldest.places[a.caller], a.endpoint.name, oldest.forbidsDelivery(a.delivery))
			violations = append(violations, violation{a.end, safety, text})
		case !slices.ContainsFunc(l.during(a.span), allows):
			tally.late++
		}
	}
	return violations
}

// judgeRequests finds the requests that failed although the caller had been served, and has been
// entitled and kept its cache ever since. settle checks that it is served in the first place.
func (l *ruleLog) judgeRequests(tally *ruleTally) (violations []violation) {
	served := map[[2]string]span{}
	for _, r := range l.requests {
		if r.refused || l.down(r.caller, r.span) {
			continue
		}
		allows := func(e edition) bool { return e.allows(r.caller, r.service) }
		if !slices.ContainsFunc(l.permitted(r.caller, r.span), allows) {
			tally.forbidden++
		}
		path := [2]string{r.caller, r.service}
		last, wasServed := served[path]
		if r.status == http.StatusOK {
			served[path] = r.span
		}
		mayDeny := func(e edition) bool { return !e.entitles(r.caller, r.service) }
		whole := span{min(last.start, r.start), r.end}
		lostCache := l.lastRestart(r.caller, r.end) > last.start
		if !wasServed || lostCache || slices.ContainsFunc(l.permitted(r.caller, whole), mayDeny) {
			continue
		}
		tally.entitled++
		starved := r.timedOut && l.down(observer, r.span)
		if r.status != http.StatusOK && !starved {
			text := fmt.Sprintf("%s returned %d for %s although it was entitled: %.100s", r.caller, r.status, r.service, r.body)
			violations = append(violations, violation{r.start, availability, text})
		}
	}
	return violations
}

func (l *ruleLog) callLog() string {
	var text strings.Builder
	for _, a := range l.arrivals {
		fmt.Fprintf(&text, "%s  %s received a call from %s; narrow route: %t, feature: %t\n", l.clock(a.end), a.endpoint.name, a.caller, a.narrow, a.feature)
	}
	return text.String()
}

func TestRuleVerdicts(t *testing.T) {
	const s = time.Second
	for name, c := range map[string]struct {
		outages map[string][]span
		at      time.Duration // of a call that the rules forbid from 20 s
		leak    bool
	}{
		"before the rule":            {nil, 19 * s, false},
		"while it propagates":        {nil, 21 * s, false},
		"afterwards":                 {nil, 23 * s, true},
		"starved":                    {map[string][]span{observer: {{0, 60 * s}}}, 25 * s, false},
		"starved for long":           {map[string][]span{observer: {{0, 60 * s}}}, 27 * s, true},
		"cut off ever since":         {map[string][]span{faultOn + "shop": {{19 * s, forever}}}, 90 * s, false},
		"cut off later":              {map[string][]span{faultOn + "shop": {{23 * s, forever}}}, 90 * s, true},
		"another is cut off":         {map[string][]span{faultOn + "edge": {{19 * s, forever}}}, 90 * s, true},
		"reconnecting":               {map[string][]span{faultOn + "shop": {{19 * s, 30 * s}}}, 39 * s, false},
		"reconnected":                {map[string][]span{faultOn + "shop": {{19 * s, 30 * s}}}, 41 * s, true},
		"the store was lost later":   {map[string][]span{storeData: {{23 * s, 40 * s}}}, 30 * s, true},
		"an old cache":               {map[string][]span{"shop": {{10 * s, 30 * s}}}, 31 * s, true},
		"an old cache after a wait":  {map[string][]span{"shop": {{10 * s, 30 * s}}}, 33 * s, false},
		"an old cache for long":      {map[string][]span{"shop": {{10 * s, 30 * s}}}, 35 * s, true},
		"an old cache without hosts": {map[string][]span{"shop": {{10 * s, 30 * s}}, faultOn + "shop": {{29 * s, forever}}}, 31 * s, false},
		"a withdrawn cache":          {map[string][]span{"shop": {{23 * s, 30 * s}}, faultOn + "shop": {{29 * s, forever}}}, 31 * s, true},
	} {
		l := newRuleLog(&history{outages: c.outages})
		excluded := initialRules().with(func(r rules) { r.services["pay"] = serviceRules{consumers: []string{"edge"}} })
		l.editions[0].end = 20 * s
		l.editions = append(l.editions, edition{span{20 * s, forever}, excluded})
		l.arrivals = []arrival{{span{c.at, c.at}, delivery{caller: "shop", endpoint: ruleEndpoints[0]}}}
		if got := l.judgeArrivals(&ruleTally{}); (len(got) > 0) != c.leak {
			t.Errorf("%s: got %v, want a leak: %t", name, got, c.leak)
		}
	}
}

func TestDenyingAnEntitledCallerIsAViolation(t *testing.T) {
	l := newRuleLog(&history{outages: map[string][]span{storeData: {{0, forever}}}})
	l.requests = []request{
		{span: span{1, 2}, caller: "shop", service: "pay", status: http.StatusOK},
		{span: span{3, 4}, caller: "shop", service: "pay", status: http.StatusServiceUnavailable},
		{span: span{3, 4}, caller: "shop", service: "rates", status: http.StatusServiceUnavailable},
	}
	if got := l.judgeRequests(&ruleTally{}); len(got) != 1 || !strings.Contains(got[0].text, "for pay") {
		t.Errorf("got %v, want one violation for pay", got)
	}
}
