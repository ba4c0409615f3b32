package render

import (
	"fmt"
	"strings"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Host draws what a host says about itself and its store.
func (s Style) Host(h *donav1.HostStatus) []string {
	state := Clean(h.GetStoreState())
	switch {
	case state == "ready":
		state = s.Good(state)
	case strings.HasPrefix(state, "foreign"):
		state = s.Bad(state)
	default:
		state = s.Warn(state)
	}
	durability := strings.Replace(Clean(h.GetDurability()), "not durable: cannot be verified", "unknown", 1)
	if durability != "durable" {
		durability = s.Warn(durability)
	}
	out := []string{
		fmt.Sprintf("host         %s, version %s", Clean(h.GetHostId()), Clean(h.GetVersion())),
		"store        " + Clean(h.GetStore()),
		"state        " + state,
		"durability   " + durability,
	}
	if due := h.GetFormatUpgradeUnix(); due != 0 {
		out = append(out, fmt.Sprintf("format       %d; you can go back without a restore until %s",
			h.GetStoreFormat(), time.Unix(due, 0).UTC().Format(time.RFC3339)))
	}
	if used, capacity := float64(h.GetStoreUsedBytes())/(1<<20), float64(h.GetStoreCapacityBytes())/(1<<20); capacity > 0 {
		out = append(out, fmt.Sprintf("usage        %.1f of %.1f MiB (%.0f%%)", used, capacity, 100*used/capacity))
	} else if used > 0 {
		out = append(out, fmt.Sprintf("usage        %.1f MiB, no limit", used))
	}
	return append(append(out, rows("other hosts", h.GetOtherHosts())...), rows("alarms", h.GetAlarms())...)
}

// rows writes a list with its name before the first; "-" when it is empty.
func rows(name string, list []string) (out []string) {
	if len(list) == 0 {
		list = []string{"-"}
	}
	for i, item := range list {
		if i > 0 {
			name = ""
		}
		out = append(out, fmt.Sprintf("%-12s %s", name, Clean(item)))
	}
	return out
}

// Check draws what a check of a store has found; where says who looked.
func (s Style) Check(r *donav1.CheckStoreReply, where string) []string {
	out := []string{fmt.Sprintf("checked %s", Clean(where))}
	out = append(out, count(int(r.GetServices()), "service")+", "+count(int(r.GetRecords()), "record"))
	for _, c := range r.GetChains() {
		out = append(out, fmt.Sprintf("chain %s: %d entries, head %s", Clean(c.GetChain()), c.GetEntries(), Clean(c.GetHead())))
	}
	out = append(out, s.Findings(r.GetProblems(), r.GetWarnings())...)
	if len(r.GetProblems()) == 0 {
		return append(out, s.Good("no problems found"))
	}
	return out
}

// Findings lists warnings, then problems.
func (s Style) Findings(problems, warnings []string) (out []string) {
	for _, w := range warnings {
		out = append(out, s.Warn("warning: ")+Clean(w))
	}
	for _, p := range problems {
		out = append(out, s.Bad("problem: ")+Clean(p))
	}
	return out
}
