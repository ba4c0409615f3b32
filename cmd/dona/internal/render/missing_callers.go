package render

import (
	"cmp"
	"fmt"
	"time"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxLooserCallers is the number of callers that a command lists after a change of the rules.
const maxLooserCallers = 20

// MissingCallers is the table of callers that the hosts cannot account for.
func (s Style) MissingCallers(callers []*donav1.MissingCaller, now time.Time) []string {
	return callerTable(callers, now).lines(s)
}

// LooserCallers names the callers that have not confirmed a change, and says what to do.
func (s Style) LooserCallers(reply *donav1.ListMissingCallersReply, now time.Time) []string {
	callers := reply.GetCallers()
	if len(callers) == 0 {
		return nil
	}
	callers = callers[:min(len(callers), maxLooserCallers)]
	t := callerTable(callers, now)
	t.indent = "  "
	out := []string{"", s.Warn("These callers have not confirmed the current rules, so their calls may still leave a boundary:")}
	out = append(out, t.lines(s)...)
	if more := int(reply.GetTotal()) - len(callers); more > 0 {
		out = append(out, fmt.Sprintf("  and %d more", more))
	}
	return append(out,
		"Reconnect or stop them, and check with: dona caller list --looser",
		"If one has stopped and is listed as missing, run: dona caller forget ID")
}

// ForgottenCallers lists the callers that were forgotten, or that would be.
func (s Style) ForgottenCallers(reply *donav1.ForgetCallersReply, dryRun bool, now time.Time) []string {
	total := int(reply.GetTotal())
	if total == 0 {
		return []string{"nothing to forget"}
	}
	out := s.MissingCallers(reply.GetCallers(), now)
	if more := total - len(reply.GetCallers()); more > 0 {
		out = append(out, fmt.Sprintf("and %d more", more))
	}
	if dryRun {
		return append(out, "would forget "+count(total, "caller"))
	}
	return append(out, "forgot "+count(total, "caller")+"; the time until now stays a gap")
}

func callerTable(callers []*donav1.MissingCaller, now time.Time) *table {
	t := &table{}
	t.add("ID", "CALLER", "REGION", "ADDRESS", "RUNS ON", "STATE", "CALLS MAY LEAVE")
	for _, c := range callers {
		name := dash(c.GetCaller())
		if c.GetCount() > 1 {
			name += fmt.Sprintf(" (%d instances)", c.GetCount())
		}
		place := cmp.Or(c.GetPod(), c.GetMachine())
		t.add(Clean(c.GetId()), name, dash(c.GetRegion()), dash(c.GetAddress()), dash(place), callerState(c, now), callerRisk(c))
	}
	return t
}

func callerState(c *donav1.MissingCaller, now time.Time) string {
	if !c.GetMissing() {
		return "not confirmed"
	}
	age := max(now.Sub(time.UnixMilli(c.GetSinceUnixMs())), 0).Round(time.Second)
	if c.GetConnected() {
		return "no reports for " + age.String()
	}
	return "missing for " + age.String()
}

// callerRisk treats a risk that it does not know as the most serious one.
func callerRisk(c *donav1.MissingCaller) string {
	answer := "yes"
	switch residency.Risk(c.GetRisk()) {
	case residency.Uncounted:
		return "no"
	case residency.MayBeExempt:
		answer = "by exception"
	}
	if c.GetBoundary() != "" {
		answer += ", from " + Clean(c.GetBoundary())
	}
	return answer
}
