package render

import (
	"fmt"
	"strings"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

var memberColors = map[controlplanev1.Member_State]string{
	controlplanev1.Member_STATE_RUNNING: green,
	controlplanev1.Member_STATE_SILENT:  yellow,
	controlplanev1.Member_STATE_MISSING: red,
}

// MemberKind returns "gateway" or "checker".
func MemberKind(m *controlplanev1.Member) string {
	return strings.ToLower(strings.TrimPrefix(m.GetKind().String(), "KIND_"))
}

// Members is the table of gateways and checkers.
func (s Style) Members(members []*controlplanev1.Member, now time.Time) []string {
	t := &table{}
	t.paint = func(row, col int) string {
		if col != 2 {
			return ""
		}
		return memberColors[members[row-1].GetState()]
	}
	t.add("MEMBER", "KIND", "STATE", "VERSION", "ZONE", "SEEN")
	for _, m := range members {
		state := strings.ToLower(strings.TrimPrefix(m.GetState().String(), "STATE_"))
		seen := max(now.Sub(m.GetSeenAt().AsTime()), 0).Round(time.Second).String() + " ago"
		t.add(Clean(m.GetId()), MemberKind(m), state, dash(m.GetVersion()), dash(m.GetZone()), seen)
	}
	return t.lines(s)
}

// PoolSummary describes a pool in one line. It omits the members if hasMembers is false, because
// the host cannot list them.
func PoolSummary(pool *controlplanev1.GetAvailabilityResponse, members []*controlplanev1.Member, hasMembers bool) string {
	parts := availableProxies(pool.GetCounts())
	if len(parts) == 0 {
		parts = []string{count(len(pool.GetUpstreams()), "upstream")}
	}
	if hasMembers {
		parts = append(parts, runningMembers(members, controlplanev1.Member_KIND_GATEWAY, "gateways"),
			runningMembers(members, controlplanev1.Member_KIND_CHECKER, "checkers"))
	}
	return "proxy pool: " + strings.Join(parts, ", ") + "; see dona pool availability"
}

func runningMembers(members []*controlplanev1.Member, kind controlplanev1.Member_Kind, noun string) string {
	running, total := 0, 0
	for _, m := range members {
		if m.GetKind() != kind || m.GetState() == controlplanev1.Member_STATE_STOPPED {
			continue
		}
		total++
		if m.GetState() == controlplanev1.Member_STATE_RUNNING {
			running++
		}
	}
	if total == 0 {
		return "no " + noun
	}
	return fmt.Sprintf("%d of %d %s running", running, total, noun)
}
