package render

import (
	"cmp"
	"fmt"
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// workers replaces the tables of variants and endpoints, and the routing policy, for a queue worker.
func (s Style) workers(reply *donav1.StatusReply) []string {
	lines := []string{"stable  " + dash(StableVariant(reply))}
	endpoints := slices.SortedFunc(slices.Values(reply.GetConfig().GetEndpoints()), func(a, b *donav1.Endpoint) int {
		return cmp.Or(cmp.Compare(a.GetVariant(), b.GetVariant()), cmp.Compare(a.GetId(), b.GetId()))
	})
	if len(endpoints) == 0 {
		return lines
	}
	t := &table{}
	t.add("ENDPOINT", "VARIANT", "REGION", "ZONE", "STATE")
	for _, e := range endpoints[:min(len(endpoints), endpointLines)] {
		state := "registered" // a held variant's command has not started
		if e.GetLbWeight() == 0 {
			state = "stopping"
		}
		t.add(Clean(e.GetId()), Clean(e.GetVariant()), dash(e.GetRegion()), dash(e.GetZone()), state)
	}
	lines = slices.Concat(lines, []string{""}, t.lines(s))
	if more := len(endpoints) - endpointLines; more > 0 {
		lines = append(lines, s.Dim(fmt.Sprintf("and %d more (use --json to list all)", more)))
	}
	return lines
}

// atShare continues the description of a rollout's current step. A queue worker's steps have no share.
func atShare(st *donav1.RolloutStatus) string {
	if st.GetWorker() {
		return ""
	}
	return fmt.Sprintf(" at %g %%", stepPercent(st, int(st.GetStepIndex()), st.GetStepPercent()))
}
