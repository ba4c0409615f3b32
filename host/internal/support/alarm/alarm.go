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
)

// maxListed limits the lines that List returns for one source.
const maxListed = 20

// A Set holds the active alarms. A key is "source" or "source/detail"; the source
// is a metric label, so it must be a constant. The zero value is ready to use and
// safe for concurrent use. Raising and clearing on a nil Set does nothing.
type Set struct {
	mu      sync.Mutex
	raised  map[string]entry
	sources map[string]func() []string
	counts  map[string]func() int
}

type entry struct {
	text    string
	expires time.Time // zero: when cleared
}

// Raise activates an alarm until Clear, or replaces its text.
func (s *Set) Raise(key, text string) { s.put(key, entry{text: text}) }

// RaiseFor activates an alarm that clears itself unless it is raised again within
// d. It suits events, which have no observable end.
func (s *Set) RaiseFor(key, text string, d time.Duration) {
	s.put(key, entry{text, time.Now().Add(d)})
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
func (s *Set) Poll(source string, active func() []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sources == nil {
		s.sources = map[string]func() []string{}
	}
	s.sources[source] = active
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

// BySource returns the texts of all active alarms.
func (s *Set) BySource() map[string][]string {
	active, now := map[string][]string{}, time.Now()
	s.mu.Lock()
	maps.DeleteFunc(s.raised, func(_ string, e entry) bool { return !e.expires.IsZero() && !now.Before(e.expires) })
	for _, key := range slices.Sorted(maps.Keys(s.raised)) {
		source, _, _ := strings.Cut(key, "/")
		active[source] = append(active[source], s.raised[key].text)
	}
	sources := maps.Clone(s.sources)
	s.mu.Unlock()
	for source, poll := range sources {
		active[source] = append(active[source], poll()...)
	}
	return active
}

// List returns the active alarms, ordered by source. Each source is truncated
// separately, so that a noisy one cannot hide another.
func (s *Set) List() (lines []string) {
	active := s.BySource()
	for _, source := range slices.Sorted(maps.Keys(active)) {
		texts := active[source]
		lines = append(lines, texts[:min(len(texts), maxListed)]...)
		if more := len(texts) - maxListed; more > 0 {
			lines = append(lines, fmt.Sprintf("%s: %d more not shown", source, more))
		}
	}
	return lines
}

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
