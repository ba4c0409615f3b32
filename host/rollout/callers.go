package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/comparison"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	maxCallers   = 16 // tracked per step
	namedCallers = 3  // in the reason for a rollback
)

// worstFirst orders callers by how much their reports count against the canary.
func worstFirst(a, b *statev1.CallerCounts) int {
	return cmp.Or(cmp.Compare(b.Errors, a.Errors), cmp.Compare(b.Unanswered, a.Unanswered), cmp.Compare(b.SlowestUs, a.SlowestUs), cmp.Compare(a.Caller, b.Caller))
}

// addCaller adds one caller's counts to a list. A full list keeps its worst callers.
func addCaller(callers []*statev1.CallerCounts, add *statev1.CallerCounts) []*statev1.CallerCounts {
	if add.Caller == "" {
		return callers
	}
	for _, c := range callers {
		if c.Caller == add.Caller {
			c.Requests, c.Errors, c.Unanswered = c.Requests+add.Requests, c.Errors+add.Errors, c.Unanswered+add.Unanswered
			c.SlowestUs, c.Timeouts = max(c.SlowestUs, add.SlowestUs), c.Timeouts+add.Timeouts
			return callers
		}
	}
	callers = append(callers, add)
	slices.SortFunc(callers, worstFirst)
	return callers[:min(len(callers), maxCallers)]
}

// callerCounts describes one reported call to the canary.
func callerCounts(call *donav1.CallOutcome, add recorder) *statev1.CallerCounts {
	var h statev1.Histogram
	add(&h, call)
	counts := &statev1.CallerCounts{Caller: call.GetCallerService(), Requests: h.Requests, Errors: h.Errors, Unanswered: total(h.Abandoned), SlowestUs: call.GetLatencyUs()}
	if call.GetCode() == "timeout" {
		counts.Timeouts = counts.Errors
	}
	return counts
}

// timeoutAdvice is a suffix for the reason of a gate's breach, if most failures were timeouts.
func timeoutAdvice(c Check, t Traffic) string {
	var failed, timeouts uint64
	for _, caller := range t.callers {
		failed, timeouts = failed+caller.Errors, timeouts+caller.Timeouts
	}
	if 2*timeouts <= failed || c.Name != GateName && c.Name != comparison.CheckName && c.Provider != sequentialProvider {
		return ""
	}
	return fmt.Sprintf("; %d requests timed out (for long polls or slow pages behind dona proxy, raise dona policy set --upstream-timeout)", timeouts)
}

// reportedBy names the callers behind a breach, as a suffix for its reason. It is empty
// if the check does not use callers' reports, or no caller has a name.
func reportedBy(c Check, t Traffic) string {
	if c.Provider != gateProvider && c.Provider != sequentialProvider || len(t.callers) == 0 {
		return ""
	}
	callers := slices.SortedFunc(slices.Values(t.callers), worstFirst)
	var names []string
	for _, caller := range callers[:min(len(callers), namedCallers)] {
		facts := fmt.Sprintf("%d of %d failed", caller.Errors, caller.Requests)
		if caller.Unanswered > 0 {
			facts += fmt.Sprintf(", %d unanswered", caller.Unanswered)
		}
		if c.Name == latencyName || c.Name == latencyRatioName {
			facts += fmt.Sprintf(", slowest %s", time.Duration(caller.SlowestUs)*time.Microsecond)
		}
		names = append(names, fmt.Sprintf("%s (%s)", caller.Caller, facts))
	}
	if len(callers) > namedCallers {
		names = append(names, "and others")
	}
	return "; reported by " + strings.Join(names, ", ")
}
