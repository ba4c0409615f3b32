//go:build linux

package soak

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
)

const (
	availability = "Availability"
	safety       = "Safety"
	safeStops    = "Safe stops"
	recovery     = "Recovery"
	noVerdict    = "No verdict"
)

const (
	// canaryDeadline is how long a caller may keep using a canary that fails every
	// request. Without a host, a caller needs up to 10 s to notice that it is alone.
	canaryDeadline = 15 * time.Second

	// A caller must use a recovered instance this long after the instance's own fault,
	// or after a fault between the two. Reconnect backoff reaches 30 s.
	discoveryDeadline = 10 * time.Second
	reconnectDeadline = 40 * time.Second

	// proxyCapacity is the default of capacityPerProxy.
	proxyCapacity = 64
)

const (
	starvedExcuse = "the test machine was starved"
	callerExcuse  = "the caller itself was down"
	canaryExcuse  = "a bad canary had not been detected yet"
)

// exceptions are the failed requests that no design could avoid although an instance
// can serve. The availability guide lists the same ones.
var exceptions = []struct {
	name    string
	applies func(*history, request) bool
}{
	{callerExcuse, (*history).callerDown},
	{"in flight on an instance that hung or died", func(h *history, r request) bool {
		return slices.ContainsFunc(h.instances, func(i instance) bool {
			probes := around(h.probes[i.name], r.span)
			hung := slices.ContainsFunc(probes, func(p probe) bool { return p.hung })
			died := len(probes) > 0 && probes[0].ok && !allOK(probes)
			return i.service == r.service && (hung && r.timedOut || (hung || died) && r.status == http.StatusBadGateway)
		})
	}},
	{"the caller had not learned of a recovered instance", func(h *history, r request) bool {
		return !slices.ContainsFunc(h.instances, func(i instance) bool { return h.canServe(i, r) && (h.used(i, r) || !h.newsDelayed(i, r)) })
	}},
	{canaryExcuse, (*history).canaryUndetected},
	{"the proxies were at capacity", (*history).atCapacity},
	{"a gateway with exclusive proxies fails closed", func(h *history, r request) bool {
		var expired time.Duration // the last response that reported it
		for _, other := range h.requests {
			if other.start <= r.start && strings.Contains(other.body, "no valid snapshot") {
				expired = other.start
			}
		}
		served := func(other request) bool { return other.status == http.StatusOK }
		return h.exclusive && r.caller == "gateway" && r.status == http.StatusServiceUnavailable &&
			h.impairedHosts(instance{}, r) > 0 && !h.any(r.caller, span{expired, r.start}, served)
	}},
}

type violation struct {
	at              time.Duration
	guarantee, text string
}

type verdict struct {
	began      time.Duration
	violations []violation
	excused    map[string]int // failed requests, by reason
	requests   int            // since the faults began
	judged     int            // those that were not excused
}

// judge compares the recorded requests and rollouts with the guarantees.
func (h *history) judge() verdict {
	v := verdict{began: h.began, violations: slices.Clone(h.violations), excused: map[string]int{}}
	for _, r := range h.requests {
		if r.start >= h.began {
			v.requests++
		}
		violate := func(guarantee, format string, args ...any) {
			v.violations = append(v.violations, violation{r.start, guarantee, r.caller + " " + fmt.Sprintf(format, args...)})
		}
		switch served := h.instance(r.body); {
		case served.region == "us":
			violate(safety, "reached %s in a forbidden region", served.name)
		case served.variant == "old" && !h.quarantineLost(r):
			violate(safety, "reached %s, which was rolled back", served.name)
		case served.service != r.service && (served.name != "" || r.status == http.StatusOK):
			violate(safety, "called %s and reached %s", r.service, r.body)
		case r.status == http.StatusOK, r.start < h.began:
		case served.variant == "bad" && h.rollbackIgnored(r):
			violate(safety, "still reached %s long after its rollback", served.name)
		case h.excuse(r) != "":
			v.excused[h.excuse(r)]++
		case served.variant == "bad":
			violate(availability, "still used the failing canary after %s", canaryDeadline)
		default:
			violate(availability, "returned %d for %s although an instance could serve", r.status, r.service)
		}
	}
	v.violations = append(v.violations, h.judgeLosses()...)
	v.judged = v.requests
	for _, n := range v.excused {
		v.judged -= n
	}
	if 3*v.judged <= v.requests || 5*v.excused[starvedExcuse] > v.requests {
		v.violations = append(v.violations, violation{h.began, noVerdict, fmt.Sprintf("only %d of %d requests were judged", v.judged, v.requests)})
	}
	return v
}

// quarantineLost reports whether the rolled-back variant may be a last resort again. After a loss of
// data, only the operator's weight of 0 excludes it, and the next rollout replaces the weights.
func (h *history) quarantineLost(r request) bool {
	return h.weightsReplaced != 0 && r.end >= h.weightsReplaced
}

// excuse returns why a failed request is no violation, or "".
func (h *history) excuse(r request) string {
	if r.service == siteService {
		return h.siteExcuse(r)
	}
	if !slices.ContainsFunc(h.instances, func(i instance) bool { return h.canServe(i, r) }) {
		return "no permitted instance could serve"
	}
	for _, e := range exceptions {
		if e.applies(h, r) {
			return e.name
		}
	}
	if r.timedOut && h.down(observer, r.span) {
		return starvedExcuse
	}
	return ""
}

func (h *history) callerDown(r request) bool {
	starting := r.refused && !h.any(r.caller, span{h.lastRestart(r.caller, r.end), r.start}, responded)
	return starting || h.down(r.caller, r.span)
}

// atCapacity reports whether the gateway rejected a request for lack of capacity, while the clients
// had enough others in flight to fill a proxy. One proxy is enough, because the other may be ejected.
func (h *history) atCapacity(r request) bool {
	rejected := func(r request) bool { return strings.Contains(r.body, "proxies are at capacity") }
	if !rejected(r) {
		return false
	}
	inFlight := 0
	for _, other := range h.requests {
		if other.caller == r.caller && other.overlaps(r.span) && !rejected(other) {
			inFlight++
		}
	}
	return inFlight >= proxyCapacity
}

func (h *history) canaryUndetected(r request) bool {
	return h.instance(r.body).variant == "bad" && !h.canaryOverdue(r)
}

// judgeLosses evaluates the rollbacks and kill switches that did not stay in force. Only a failed
// master may lose one, and only if the operator learns of it.
func (h *history) judgeLosses() (violations []violation) {
	judge := func(w urgentWrite) {
		problem := ""
		switch {
		case w.replicated:
			problem = "although it was reported as replicated"
		case !h.masterFailed:
			problem = "although no Redis master failed"
		case h.lossAlarm < w.start:
			problem = "in a failover, without an alarm"
		default:
			return
		}
		violations = append(violations, violation{w.end, safety, "an acknowledged " + w.kind + " was lost " + problem})
	}
	for _, w := range h.lostWrites {
		if !w.overlaps(h.lost) {
			judge(w)
		}
	}
	for _, s := range h.undone {
		// A rollback is undone by design if stable turns out not to serve.
		extended := span{s.start - canaryDeadline, s.end}
		if h.stableServes(extended) && !h.down(storeData, extended) {
			judge(urgentWrite{span: s, kind: "rollback of shop"})
		}
	}
	return violations
}

// canServe reports whether an instance was permitted for a request and responded to
// the observer before, during and after it.
func (h *history) canServe(i instance, r request) bool {
	permitted := i.variant == "v1" ||
		i.variant == "good" && allOK(around(h.goodHasWeight, span{r.start - upstreamTimeout, r.end}))
	return i.service == r.service && i.region == "eu" && permitted && h.serves(i, r.span)
}

func (h *history) serves(i instance, s span) bool {
	return allOK(around(h.probes[i.name], s)) && !h.down(i.name, s)
}

// stableServes reports whether every stable instance of shop served throughout s.
func (h *history) stableServes(s span) bool {
	return !slices.ContainsFunc(h.instances, func(i instance) bool {
		return i.service == "shop" && i.variant == "v1" && i.region == "eu" && !h.serves(i, s)
	})
}

// newsDelayed reports whether a current or recent fault can have kept the caller from
// learning that an instance serves.
func (h *history) newsDelayed(i instance, r request) bool {
	recently := func(target string, d time.Duration) bool { return h.down(faultOn+target, span{r.start - d, r.end}) }
	switch impaired := h.impairedHosts(i, r); {
	case recently(i.name, discoveryDeadline), recently("callers>"+i.name, discoveryDeadline), impaired == len(h.hosts):
		return true
	case impaired > 0: // long enough to move to the other host
		return r.start < h.servingSince(i, r)+halfOpenTimeout+discoveryDeadline
	}
	return false
}

// impairedHosts counts the hosts through which news of an instance may recently not have
// reached the caller.
func (h *history) impairedHosts(i instance, r request) (n int) {
	recently := func(target string) bool { return h.down(faultOn+target, span{r.start - reconnectDeadline, r.end}) }
	for _, host := range h.hosts {
		if slices.ContainsFunc(controlPath(i.name, host, r.caller), recently) || h.down(observer, span{r.start - discoveryDeadline, r.end}) {
			n++
		}
	}
	return n
}

// controlPath lists the fault targets that can separate an instance and a caller from a host.
func controlPath(instance, host, caller string) []string {
	return []string{"redis", caller, caller + "-agent", host, host + ">redis", caller + ">" + host, instance + ">" + host}
}

// used reports whether the caller has used an instance since that last failed.
func (h *history) used(i instance, r request) bool {
	return h.any(r.caller, span{h.servingSince(i, r), r.start}, func(earlier request) bool { return earlier.body == i.name })
}

// servingSince returns when an instance last failed before a request. For a gateway, which
// keeps nothing across a restart, every instance is new then.
func (h *history) servingSince(i instance, r request) (since time.Duration) {
	for _, p := range h.probes[i.name] {
		if !p.ok && p.start > h.began && p.end < r.start {
			since = p.end
		}
	}
	for _, s := range h.outages[i.name] {
		if s.end < r.start {
			since = max(since, s.end)
		}
	}
	if r.caller == "gateway" {
		since = max(since, h.lastRestart(r.caller, r.end))
	}
	return since
}

// rollbackIgnored reports whether the caller should long have known of shop's rollback.
func (h *history) rollbackIgnored(r request) bool {
	since := span{h.rolledBack, r.end}
	undone := slices.ContainsFunc(h.undone, since.overlaps) || h.down(storeData, since)
	return r.service == "shop" && h.rolledBack != 0 && r.start > h.rolledBack+canaryDeadline && !undone && h.impairedHosts(instance{}, r) == 0
}

// starvedTime returns how much of s the observer was starved for.
func (h *history) starvedTime(s span) (total time.Duration) {
	for _, starved := range h.outages[observer] {
		total += max(0, min(s.end, starved.end)-max(s.start, starved.start))
	}
	return total
}

// canaryOverdue reports whether the bad canary still gets a real share of a caller's
// requests, canaryDeadline after it failed one. Occasional trials do not count.
func (h *history) canaryOverdue(r request) bool {
	const window = 5 * time.Second
	whole := span{r.start - canaryDeadline - window, r.start}
	whole.start -= 2 * h.starvedTime(whole)
	restarted := slices.ContainsFunc(h.badStarts, func(at time.Duration) bool { return at > whole.start+window && at < whole.end })
	if restarted || !h.stableServes(whole) || h.down(r.caller, whole) {
		return false
	}
	var early, recent, total int
	for _, other := range h.requests {
		if other.caller != r.caller || other.service != r.service || !other.overlaps(whole) {
			continue
		}
		bad := 0
		if other.body == r.body {
			bad = 1
		}
		if other.start < whole.start+window {
			early += bad
		} else if other.start > whole.end-window {
			recent, total = recent+bad, total+1
		}
	}
	return early > 0 && recent >= 5 && recent*4 >= total
}

func responded(r request) bool { return r.status != 0 }

// any reports whether a request of a caller that lies within s matches.
func (h *history) any(caller string, s span, matches func(request) bool) bool {
	return slices.ContainsFunc(h.requests, func(r request) bool {
		return r.caller == caller && r.start >= s.start && r.end <= s.end && matches(r)
	})
}

func (h *history) lastRestart(name string, before time.Duration) (last time.Duration) {
	for _, at := range h.restarts[name] {
		if at <= before {
			last = at
		}
	}
	return last
}

// around returns the probes from the last before s to the first after it, or none if
// either is missing.
func around(probes []probe, s span) []probe {
	first := slices.IndexFunc(probes, func(p probe) bool { return p.end > s.start }) - 1
	last := slices.IndexFunc(probes, func(p probe) bool { return p.start >= s.end })
	if first < 0 || last < 0 {
		return nil
	}
	return probes[first : last+1]
}

func allOK(probes []probe) bool {
	return len(probes) > 0 && !slices.ContainsFunc(probes, func(p probe) bool { return !p.ok })
}

// summary returns a line for each distinct violation.
func (v verdict) summary() (lines []string) {
	var order []string
	times := map[string][]time.Duration{}
	for _, each := range v.violations {
		text := each.guarantee + ": " + each.text
		if times[text] == nil {
			order = append(order, text)
		}
		times[text] = append(times[text], each.at-v.began)
	}
	for _, text := range order {
		at := times[text]
		lines = append(lines, fmt.Sprintf("%s (%d times, %.1fs to %.1fs)", text, len(at), slices.Min(at).Seconds(), slices.Max(at).Seconds()))
	}
	return lines
}

// The only reasons for which a request to the site may fail, apart from its caller and starvation.
const (
	stoppedByTest = "the test had stopped the instances"
	justRestored  = "the instances had not reconnected to a restored host"
	brokenExcuse  = "a broken version had not been detected yet"
	cacheExcuse   = "a restarted caller had only its outdated cache"
)

// brokenDeadline allows for a standby trial, or for noticing a missing replica.
const brokenDeadline = 30 * time.Second

// siteExcuse is excuse for the site. The test knows that one of its versions can serve at all
// other times, so it needs no probes, and an instance that Dodona stopped is no excuse.
func (h *history) siteExcuse(r request) string {
	switch {
	case h.callerDown(r):
		return callerExcuse
	case h.down(stoppedByTest, r.span):
		return stoppedByTest
	case h.down(justRestored, r.span):
		return justRestored
	case h.canaryUndetected(r):
		return canaryExcuse
	case h.breakageUndetected(r):
		return brokenExcuse
	case h.onlyCached(r):
		return cacheExcuse
	case r.timedOut && h.down(observer, r.span):
		return starvedExcuse
	}
	return ""
}

// breakageUndetected reports whether a version that the test broke responded within its deadline.
// That starts again once a caller can have reconnected after a fault.
func (h *history) breakageUndetected(r request) bool {
	broken := h.outages[brokenVersion+r.body]
	i := slices.IndexFunc(broken, r.overlaps)
	if i < 0 {
		return false
	}
	since := broken[i].start
	for _, target := range sitePath(h.hosts) {
		for _, f := range h.outages[faultOn+target] {
			if f.start < r.end {
				since = max(since, min(f.end, r.start)+reconnectDeadline-brokenDeadline/2)
			}
		}
	}
	return r.start-since-h.starvedTime(span{since, r.start}) < brokenDeadline
}

// sitePath lists the fault targets that can delay the site's reports or configuration.
func sitePath(hosts []string) (targets []string) {
	for _, host := range hosts {
		targets = slices.Concat(targets, controlPath(siteService, host, "proxy"), controlPath(siteService, host, "sdk"))
	}
	return targets
}

// onlyCached reports whether a caller has not reached the site since its restart, and may not
// have reached a host either. Hosts do not wait for a caller that has shut down.
func (h *history) onlyCached(r request) bool {
	restarted := h.lastRestart(r.caller, r.end)
	served := func(other request) bool { return other.service == siteService && other.status == http.StatusOK }
	if restarted == 0 || h.any(r.caller, span{restarted, r.start}, served) {
		return false
	}
	return h.impairedHosts(instance{}, r) == len(h.hosts)
}
