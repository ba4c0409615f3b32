//go:build linux

package soak

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Subjects of spans that are not processes.
const (
	storeData = "store data" // from its loss until the operator has recovered
	observer  = "observer"   // while starved of CPU
	faultOn   = "fault on "  // followed by the target of any fault
)

const forever = time.Duration(1<<63 - 1)

// span is an interval, in time since the history was created.
type span struct{ start, end time.Duration }

func (s span) overlaps(other span) bool { return s.start <= other.end && other.start <= s.end }

// request is one request through a caller.
type request struct {
	span
	caller, service   string
	status            int    // 0 without a response
	body              string // the instance's name, or an error
	refused, timedOut bool
}

// probe is one direct observation of an instance.
type probe struct {
	span
	ok, hung bool
}

type event struct {
	at   time.Duration
	text string
}

// history is what the observer saw. It is safe for concurrent use; judge and the
// reports require that recording has stopped.
type history struct {
	created   time.Time
	instances []instance
	hosts     []string
	exclusive bool
	callers   map[string][]string // the services that each calls

	mu         sync.Mutex
	began      time.Duration // the end of the warm-up; reports count from here
	requests   []request     // in order of their end
	probes     map[string][]probe
	outages    map[string][]span // injected; by process
	restarts   map[string][]time.Duration
	events     []event
	violations []violation

	writes map[string]span // acknowledged, by flag
	lost   span            // in which the store may have lost writes

	killSwitches []urgentWrite // acknowledged
	lostWrites   []urgentWrite // acknowledged, but missing after the faults
	masterFailed bool          // the Sentinels agreed that a master was unreachable
	lossAlarm    time.Duration // when a host last had an alarm about lost data

	rollouts        map[string]*donav1.RolloutStatus // the latest, by service
	goodHasWeight   []probe
	weightsReplaced time.Duration // when web first got a rollout after a loss of data; 0 = never
	badStarts       []time.Duration
	rolledBack      time.Duration // when the bad rollout was first seen so
	undone          []span        // from rolledBack until it was seen active again
}

func newHistory(s scenario) *history {
	calls := map[string][]string{}
	for _, caller := range callers {
		calls[caller] = s.targets(caller)
	}
	for _, caller := range s.siteCallers() {
		calls[caller] = append(slices.Clone(calls[caller]), siteService)
	}
	return &history{
		callers: calls, hosts: s.hosts(),
		created: time.Now(), instances: slices.Concat(instances(s.replicas), upstreams, []instance{stranger}), exclusive: s.exclusive,
		probes: map[string][]probe{}, outages: map[string][]span{}, restarts: map[string][]time.Duration{},
		writes: map[string]span{}, rollouts: map[string]*donav1.RolloutStatus{},
	}
}

func (h *history) now() time.Duration { return time.Since(h.created) }

func (h *history) lock() (unlock func()) {
	h.mu.Lock()
	return h.mu.Unlock
}

func (h *history) begin() {
	defer h.lock()()
	h.began = h.now()
}

// startingRollout is called before each attempt to start a rollout.
func (h *history) startingRollout(service string) {
	defer h.lock()()
	if service == "web" && len(h.outages[storeData]) > 0 && h.weightsReplaced == 0 {
		h.weightsReplaced = h.now()
	}
}

func (h *history) event(format string, args ...any) {
	defer h.lock()()
	h.note(format, args...)
}

func (h *history) note(format string, args ...any) {
	h.events = append(h.events, event{h.now(), fmt.Sprintf(format, args...)})
}

func (h *history) violate(guarantee, text string) {
	defer h.lock()()
	h.violations = append(h.violations, violation{h.now(), guarantee, text})
}

func (h *history) record(r request) {
	defer h.lock()()
	r.end = h.now()
	h.requests = append(h.requests, r)
}

func (h *history) probed(name string, p probe) {
	defer h.lock()()
	p.end = h.now()
	if earlier := h.probes[name]; len(earlier) > 0 && earlier[len(earlier)-1].ok != p.ok {
		h.note("observer: %s serves: %t", name, p.ok)
	}
	h.probes[name] = append(h.probes[name], p)
}

// outage records that the harness has taken something down, until end is called.
func (h *history) outage(name string) (end func()) {
	defer h.lock()()
	i := len(h.outages[name])
	h.outages[name] = append(h.outages[name], span{h.now(), forever})
	return func() {
		defer h.lock()()
		h.outages[name][i].end = h.now()
	}
}

// frozen is outage for callers. The application of a frozen dona register still serves.
func (h *history) frozen(name string) (end func()) {
	if slices.Contains(callers, name) {
		return h.outage(name)
	}
	return func() {}
}

func (h *history) down(name string, during span) bool {
	return slices.ContainsFunc(h.outages[name], during.overlaps)
}

func (h *history) isDown(name string) bool {
	defer h.lock()()
	return h.down(name, span{h.now(), h.now()})
}

func (h *history) restarted(name string) {
	defer h.lock()()
	h.restarts[name] = append(h.restarts[name], h.now())
}

func (h *history) starved(s span) {
	defer h.lock()()
	if !h.down(observer, span{s.start - 5*time.Second, s.start}) {
		h.note("observer: the machine is starved of CPU")
	}
	h.outages[observer] = append(h.outages[observer], s)
}

func (h *history) starvedRecently() bool {
	defer h.lock()()
	return h.down(observer, span{h.now() - 15*time.Second, h.now()})
}

// elapsed returns the time since start, without that in which the observer was starved.
func (h *history) elapsed(start time.Duration) time.Duration {
	defer h.lock()()
	return h.now() - start - h.starvedTime(span{start, h.now()})
}

func (h *history) acknowledged(flag string, start time.Duration) {
	defer h.lock()()
	h.writes[flag] = span{start, h.now()}
}

func (h *history) discarded(since time.Duration) {
	defer h.lock()()
	h.lost = span{since, h.now()}
}

// losingData records that the store's data is outdated, until the operator has recovered it.
func (h *history) losingData() (recovered func()) {
	dataRestored := h.outage(storeData)
	weightRestored := h.outage("web-good") // the recovery takes its weight away
	return func() {
		dataRestored()
		weightRestored()
	}
}

// durableWrites returns the flags that the store must have.
func (h *history) durableWrites() (flags []string) {
	defer h.lock()()
	for flag, written := range h.writes {
		if !written.overlaps(h.lost) {
			flags = append(flags, flag)
		}
	}
	return flags
}

// sawRollout records a service's rollout, which is nil if it has none.
func (h *history) sawRollout(service string, r *donav1.RolloutStatus, start time.Duration) {
	defer h.lock()()
	now, before := h.now(), h.rollouts[service]
	h.rollouts[service] = r
	if service == "web" {
		hasWeight := active(r) && r.GetState() != donav1.RolloutStatus_STATE_PENDING || r.GetState() == donav1.RolloutStatus_STATE_PROMOTED
		h.goodHasWeight = append(h.goodHasWeight, probe{span: span{start, now}, ok: r.GetCanaryVariant() == "good" && hasWeight})
	}
	if r.GetId() == before.GetId() && r.GetState() == before.GetState() {
		return
	}
	h.note("rollout of %s %s: %s: %s", service, r.GetCanaryVariant(), r.GetState(), r.GetReason())
	if r.GetCanaryVariant() != "bad" {
		return
	}
	if r.GetId() != before.GetId() {
		h.badStarts = append(h.badStarts, now)
	}
	switch {
	case r.GetState() == donav1.RolloutStatus_STATE_PROMOTED:
		h.violations = append(h.violations, violation{now, safety, "the bad canary of " + service + " was promoted"})
	case service != "shop":
	case r.GetState() == donav1.RolloutStatus_STATE_ROLLED_BACK:
		h.rolledBack = now
	case active(r) && before.GetState() == donav1.RolloutStatus_STATE_ROLLED_BACK && r.GetId() == before.GetId():
		h.undone = append(h.undone, span{h.rolledBack, now})
		h.badStarts = append(h.badStarts, now)
	}
}

func (h *history) rollout(service string) *donav1.RolloutStatus {
	defer h.lock()()
	return h.rollouts[service]
}

func (h *history) badRolledBack() bool {
	defer h.lock()()
	return h.rolledBack != 0
}

// promoted reports whether the good canary was seen promoted.
func (h *history) promoted() bool {
	return h.rollout("web").GetState() == donav1.RolloutStatus_STATE_PROMOTED
}

func (h *history) instance(name string) instance {
	if i := slices.IndexFunc(h.instances, func(i instance) bool { return i.name == name }); i >= 0 {
		return h.instances[i]
	}
	return instance{}
}

// servedBy checks that a variant has served each caller's last ten requests to a service.
func (h *history) servedBy(service, variant string) error {
	return h.servedSince(0, service, variant)
}

// servedSince is servedBy for requests that started after a time.
func (h *history) servedSince(since time.Duration, service, variant string) error {
	defer h.lock()()
	for caller, called := range h.callers {
		if !slices.Contains(called, service) {
			continue
		}
		streak := 0
		for _, r := range slices.Backward(h.requests) {
			if r.caller != caller || r.service != service || r.start < since {
				continue
			}
			if streak++; r.status != http.StatusOK || h.instance(r.body).variant != variant {
				return fmt.Errorf("%s calls %s and gets %d %s, want %s", caller, service, r.status, r.body, variant)
			}
			if streak == 10 {
				break
			}
		}
		if streak < 10 {
			return fmt.Errorf("%s has called %s only %d times", caller, service, streak)
		}
	}
	return nil
}

func (h *history) clock(at time.Duration) string {
	return fmt.Sprintf("%6.1fs %s", (at - h.began).Seconds(), h.created.Add(at).Format("15:04:05.000"))
}

// timeline lists the events, and each change in what a caller returns.
func (h *history) timeline() string {
	events := slices.Clone(h.events)
	last := map[string]int{}
	for _, r := range h.requests {
		path := r.caller + " > " + r.service
		variant := h.instance(r.body).variant
		if before, seen := last[path]; variant != "bad" && !h.down(brokenVersion+variant, r.span) {
			if last[path] = r.status; seen && before != r.status && r.start > h.began {
				events = append(events, event{r.start, fmt.Sprintf("%s: %d %s", path, r.status, r.body)})
			}
		}
	}
	slices.SortStableFunc(events, func(a, b event) int { return cmp.Compare(a.at, b.at) })
	var text strings.Builder
	for _, e := range events {
		fmt.Fprintf(&text, "%s  %.200s\n", h.clock(e.at), e.text)
	}
	return text.String()
}

func (h *history) requestLog() string {
	var text strings.Builder
	for _, r := range h.requests {
		fmt.Fprintf(&text, "%s  %s > %s: %d %s (%s)\n", h.clock(r.start), r.caller, r.service, r.status, r.body, (r.end - r.start).Round(time.Millisecond))
	}
	return text.String()
}
