package render

import (
	"cmp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/spec/person"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// experience shows what a service's callers get, and why.
func (s Style) experience(reply *donav1.StatusReply) (lines []string) {
	h := reply.GetHealth()
	isHeadline := func(p *donav1.Primary) bool { return p.GetProblem() != "" && p.GetProblem() == h.GetSummary() }
	switch {
	case h.GetFailing():
		lines = append(lines, s.Warn("FAILING: "+Clean(h.Summary)))
	case slices.ContainsFunc(reply.GetConnections().GetPrimaries(), isHeadline):
		lines = append(lines, s.Warn("WARNING: "+Clean(h.Summary)))
	case h.GetSummary() != "":
		lines = append(lines, Clean(h.Summary))
	}
	for _, cause := range h.GetCauses() {
		if !s.Covers(reply.GetRollout(), cause) {
			lines = append(lines, s.Warn("problem: "+Clean(cause)))
		}
	}
	for _, alarm := range h.GetAlarms() {
		shownElsewhere := alarm == reply.GetRollout().GetAlarm() || s.Covers(reply.GetRollout(), alarm)
		if !shownElsewhere {
			lines = append(lines, s.Warn("alarm: "+Clean(alarm)))
		}
	}
	return lines
}

func (s Style) endpointErrors(all []*donav1.EndpointError) []string {
	if len(all) == 0 {
		return nil
	}
	t := &table{}
	t.add("LAST ERROR", "AT", "ENDPOINT", "VARIANT")
	for _, e := range all {
		t.add(dash(e.Code), timeOfDay(e.Unix), dash(e.EndpointId), Clean(e.Variant))
	}
	return t.lines(s)
}

// callers lists the callers of all hosts.
func (s Style) callers(all []*donav1.CallerStatus) []string {
	if len(all) == 0 {
		return nil
	}
	t := &table{}
	t.add("CALLER", "HOST", "LAST REPORT", "NOTE")
	for _, c := range all {
		note := "-"
		switch {
		case c.Outdated:
			note = "stopped, or cut off with outdated weights"
		case person.Is(c.Service):
			note = "a person, whose calls count toward no rollout"
		case c.Ignored:
			note = "not a reporter, so its reports are ignored"
		}
		t.add(Clean(cmp.Or(c.Service, c.Id)), Clean(c.HostId), timeOfDay(c.LastReportUnix), note)
	}
	return t.lines(s)
}

func timeOfDay(unix int64) string { return time.Unix(unix, 0).Format(time.TimeOnly) }
