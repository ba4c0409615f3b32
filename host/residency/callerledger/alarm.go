package callerledger

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxLooserTexts limits the alarms, and the warnings of one service.
const maxLooserTexts = 20

// maxIDsInText limits the length of an alarm's command.
const maxIDsInText = 10

// A looserGroup has the missing callers of one service and region whose rules are looser than the
// current ones.
type looserGroup struct {
	gap      residency.Gap
	services map[string]bool // that they watched
	ids      []string
}

func (l *Ledger) looserGroups() (groups []looserGroup, err error) {
	if !l.boundaries {
		return nil, nil
	}
	at := map[[2]string]int{}
	for _, c := range l.callers {
		if !l.missing(c) || c.successor != nil {
			continue
		}
		gap, err := l.openGap(c)
		if err != nil {
			return nil, err
		}
		if !l.looser(c, gap) {
			continue
		}
		key := [2]string{gap.Caller, gap.CallerRegion}
		if i, found := at[key]; found {
			groups[i].gap.Merge(gap)
		} else {
			at[key] = len(groups)
			groups = append(groups, looserGroup{gap: gap, services: map[string]bool{}})
		}
		groups[at[key]].ids = append(groups[at[key]].ids, c.id)
		for _, w := range c.Watches {
			groups[at[key]].services[w.Service] = true
		}
	}
	slices.SortFunc(groups, func(a, b looserGroup) int {
		return cmp.Or(cmp.Compare(a.gap.Caller, b.gap.Caller), cmp.Compare(a.gap.CallerRegion, b.gap.CallerRegion))
	})
	return groups, nil
}

func (g looserGroup) text() string {
	subject := "a caller"
	if g.gap.Caller != "" {
		subject = "caller " + g.gap.Caller
	}
	if g.gap.CallerRegion != "" {
		subject += " in " + g.gap.CallerRegion
	}
	if g.gap.Count > 1 {
		subject += fmt.Sprintf(" (%d instances)", g.gap.Count)
	} else if g.gap.Instance != "" {
		subject += " (" + g.gap.Instance + ")"
	}
	boundary := "its boundary"
	if g.gap.Boundary != "" {
		boundary = "boundary " + g.gap.Boundary
	}
	return fmt.Sprintf("%s is missing and has not confirmed the current rules, so its calls may leave %s; it last reported at %s; reconnect it, or stop it and run %s",
		subject, boundary, time.UnixMilli(g.gap.FromMS).UTC().Format(time.RFC3339), g.command())
}

// command names the callers by ID, because a filter could also match some that have no alarm.
func (g looserGroup) command() string {
	if len(g.ids) > maxIDsInText {
		return "dona caller list for the IDs to pass to dona caller forget"
	}
	return "dona caller forget " + strings.Join(slices.Sorted(slices.Values(g.ids)), " ")
}

func (g looserGroup) alarm() alarm.Alarm {
	remedy := &alarm.Remedy{Kind: donav1.Alert_REMEDY_FORGET_CALLERS, Targets: g.ids[:min(len(g.ids), maxPageSize)]}
	return alarm.Alarm{ID: g.gap.Caller + "/" + g.gap.CallerRegion, Text: g.text(), Remedy: remedy}
}

// MissingAlarms describes the missing callers, of all hosts, whose rules are looser than the current ones.
func (t *Tracker) MissingAlarms() []alarm.Alarm {
	return t.looserAlarms(func(looserGroup) bool { return true })
}

// MissingAlarmsOf is [Tracker.MissingAlarms] for the callers that watched a service.
func (t *Tracker) MissingAlarmsOf(service string) []string {
	return alarm.Texts(t.looserAlarms(func(g looserGroup) bool { return g.services[service] }))
}

func (t *Tracker) looserAlarms(include func(looserGroup) bool) (alarms []alarm.Alarm) {
	if t == nil || t.looser.Load() == nil {
		return nil
	}
	for _, g := range *t.looser.Load() {
		if !include(g) {
			continue
		}
		if len(alarms) == maxLooserTexts {
			return append(alarms, alarm.Alarm{Text: "more callers are missing and have not confirmed the current rules: see dona caller list"})
		}
		alarms = append(alarms, g.alarm())
	}
	return alarms
}
