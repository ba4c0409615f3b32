package host

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/probe"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func quarantineAlarms(p *plugins.Host) (lines []string) {
	for _, s := range p.Statuses() {
		if s.State == string(plugins.StateQuarantined) {
			lines = append(lines, fmt.Sprintf("plugin %s/%s is quarantined and will be retried: %s", s.Kind, s.Name, s.Reason))
		}
	}
	return lines
}

const (
	inconclusiveFor    = 30 * time.Second
	inconclusiveChecks = 3
	// streakKept is the least time for which a target that is no longer checked is tracked.
	streakKept = time.Minute
	maxStreaks = 1024
)

// inconclusive tracks the targets whose checks keep producing no result, which leaves
// their health frozen.
type inconclusive struct {
	mu      sync.Mutex
	streaks map[checkedTarget]streak
	swept   time.Time
}

type checkedTarget struct {
	probe, target string
	level         controlplanev1.CheckLevel
}

type streak struct {
	since, last, expires time.Time
	checks               int
	detail               string
}

func (i *inconclusive) observe(key checkedTarget, o probe.Observation, now time.Time) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if o.Result != controlplanev1.HealthObservation_RESULT_INCONCLUSIVE {
		delete(i.streaks, key)
		return
	}
	if len(i.streaks) >= maxStreaks && now.Sub(i.swept) > streakKept {
		maps.DeleteFunc(i.streaks, func(_ checkedTarget, s streak) bool { return now.After(s.expires) })
		i.swept = now
	}
	s, known := i.streaks[key]
	if !known {
		if len(i.streaks) >= maxStreaks {
			return
		}
		s.since, s.last = now, now
	}
	if i.streaks == nil {
		i.streaks = map[checkedTarget]streak{}
	}
	i.streaks[key] = streak{since: s.since, last: now, expires: now.Add(max(streakKept, 2*now.Sub(s.last))), checks: s.checks + 1, detail: o.Detail}
}

func (i *inconclusive) alarms(now time.Time) (lines []string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	targets := map[string][]string{} // by probe
	for key, s := range i.streaks {
		if s.checks >= inconclusiveChecks && s.last.Sub(s.since) >= inconclusiveFor && now.Before(s.expires) {
			targets[key.probe] = append(targets[key.probe], key.target+": "+s.detail)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(targets)) {
		lines = append(lines, fmt.Sprintf("probe %s is persistently inconclusive, so health is not updated (targets: %d); %s", name, len(targets[name]), slices.Min(targets[name])))
	}
	return lines
}
