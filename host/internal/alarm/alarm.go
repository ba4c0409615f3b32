// Package alarm collects the conditions that need an operator's attention. The host's
// components raise them, and package host reports them in its status and metrics.
package alarm

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxListed limits the lines that List returns for one source.
const maxListed = 20

// An Alarm is one active condition.
type Alarm struct {
	Source string // set by the Set
	// ID identifies it within its source while it lasts. If it is empty, each text is an alarm of its
	// own, unless only a quantity differs.
	ID      string
	Service string // empty if it is not about one service
	Text    string
	Remedy  *Remedy // nil if no call to the host clears it
}

// A Remedy is the call with which an operator clears an alarm. It is read-only.
type Remedy struct {
	Kind    donav1.Alert_Remedy
	Targets []string
}

// Texts returns the texts of alarms.
func Texts(alarms []Alarm) (texts []string) {
	for _, a := range alarms {
		texts = append(texts, a.Text)
	}
	return texts
}

// Sort orders alarms by their texts.
func Sort(alarms []Alarm) {
	slices.SortFunc(alarms, func(a, b Alarm) int { return strings.Compare(a.Text, b.Text) })
}

// A Set holds the active alarms. A key is "source" or "source/detail"; the source
// is a metric label, so it must be a constant. The zero value is ready to use and
// safe for concurrent use. Raising and clearing on a nil Set does nothing.
type Set struct {
	mu      sync.Mutex
	raised  map[string]entry
	sources map[string]func() []Alarm
	counts  map[string]func() int
}

type entry struct {
	Alarm
	expires time.Time // zero: when cleared
}

// Raise activates an alarm until Clear, or replaces its text.
func (s *Set) Raise(key, text string) { s.RaiseAlarm(key, Alarm{Text: text}) }

// RaiseAlarm is Raise for an alarm that has more than a text.
func (s *Set) RaiseAlarm(key string, a Alarm) {
	a.ID = key
	s.put(key, entry{Alarm: a})
}

// RaiseFor activates an alarm that clears itself unless it is raised again within
// d. It suits events, which have no observable end, so another text is another alarm.
func (s *Set) RaiseFor(key, text string, d time.Duration) {
	s.put(key, entry{Alarm{Text: text}, time.Now().Add(d)})
}

func (s *Set) put(key string, e entry) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.raised == nil {
		s.raised = map[string]entry{}
	}
	s.raised[key] = e
}

// Clear deactivates an alarm, if it is active.
func (s *Set) Clear(key string) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.raised, key)
}

// Poll registers a component that derives its alarms from its own state. active
// is called on every listing and must not block.
func (s *Set) Poll(source string, active func() []Alarm) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sources == nil {
		s.sources = map[string]func() []Alarm{}
	}
	s.sources[source] = active
}

// PollTexts is Poll for alarms that have no ID, and are not about a service.
func (s *Set) PollTexts(source string, active func() []string) {
	s.Poll(source, func() (alarms []Alarm) {
		for _, text := range active() {
			alarms = append(alarms, Alarm{Text: text})
		}
		return alarms
	})
}

// Count replaces the number that the metric has for a polled source, which is otherwise that of
// its alarms. count must not block.
func (s *Set) Count(source string, count func() int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.counts == nil {
		s.counts = map[string]func() int{}
	}
	s.counts[source] = count
}

// Active returns all active alarms, by source.
func (s *Set) Active() map[string][]Alarm {
	active, now := map[string][]Alarm{}, time.Now()
	s.mu.Lock()
	maps.DeleteFunc(s.raised, func(_ string, e entry) bool { return !e.expires.IsZero() && !now.Before(e.expires) })
	for _, key := range slices.Sorted(maps.Keys(s.raised)) {
		source, _, _ := strings.Cut(key, "/")
		active[source] = append(active[source], s.raised[key].Alarm)
	}
	sources := maps.Clone(s.sources)
	s.mu.Unlock()
	for source, poll := range sources {
		active[source] = append(active[source], poll()...)
	}
	for source, alarms := range active {
		for i := range alarms {
			alarms[i].Source = source
		}
	}
	return active
}

// BySource returns the texts of Active.
func (s *Set) BySource() map[string][]string {
	texts := map[string][]string{}
	for source, alarms := range s.Active() {
		texts[source] = Texts(alarms)
	}
	return texts
}

// Listed returns the active alarms, ordered by source. Each source is truncated
// separately, so that a noisy one cannot hide another.
func (s *Set) Listed() (listed []Alarm) {
	active := s.Active()
	for _, source := range slices.Sorted(maps.Keys(active)) {
		alarms := active[source]
		listed = append(listed, alarms[:min(len(alarms), maxListed)]...)
		if more := len(alarms) - maxListed; more > 0 {
			listed = append(listed, Alarm{Source: source, Text: fmt.Sprintf("%s: %d more not shown", source, more)})
		}
	}
	return listed
}

// List returns the texts of Listed.
func (s *Set) List() []string { return Texts(s.Listed()) }

var activeDesc = prometheus.NewDesc("dona_alarms", "Active host alarms, by source. The source rollout omits notices.", []string{"source"}, nil)

// Describe implements prometheus.Collector.
func (s *Set) Describe(ch chan<- *prometheus.Desc) { ch <- activeDesc }

// Collect implements prometheus.Collector.
func (s *Set) Collect(ch chan<- prometheus.Metric) {
	s.mu.Lock()
	counts := maps.Clone(s.counts)
	s.mu.Unlock()
	for source, texts := range s.BySource() {
		n := len(texts)
		if count := counts[source]; count != nil {
			n = count()
		}
		ch <- prometheus.MustNewConstMetric(activeDesc, prometheus.GaugeValue, float64(n), source)
	}
}
