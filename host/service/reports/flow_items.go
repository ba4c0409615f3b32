package reports

import (
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// flowItem is the sum of a report's calls that agree in all that their classification depends on.
type flowItem struct {
	flowKey
	count, failed uint64
	longestUS     uint64
}

type flowKey struct {
	caller, endpoint string
	version          uint64
	second           int64
	undated          bool
	lastResort       bool
	loadReport       bool
}

// hasFlows reports whether there is any call that has ended or is open.
func (s *serviceItems) hasFlows() bool {
	isOpen := func(calls *donav1.OpenCalls) bool { return calls.Count > 0 }
	return len(s.flows()) > 0 || s.invalidCalls > 0 || slices.ContainsFunc(s.open, isOpen)
}

// flows returns the sums of the valid calls. A cluster without regions never works them out.
func (s *serviceItems) flows() []flowItem {
	if s.summed != nil {
		return s.summed
	}
	index := map[flowKey]int{}
	add := func(calls []*donav1.CallOutcome, abandoned bool) {
		for _, c := range calls {
			if c.Sample.GetUncounted() && c.Code == "abandoned" { // the sample of a call that is also in abandoned
				continue
			}
			key := flowKey{
				caller: c.CallerService, endpoint: c.EndpointId, version: c.ConfigVersion, second: c.UnixMs / 1000,
				undated: c.UnixMs == 0, lastResort: c.LastResort, loadReport: c.LoadReport,
			}
			at, found := index[key]
			if !found {
				at = len(s.summed)
				index[key] = at
				s.summed = append(s.summed, flowItem{flowKey: key})
			}
			s.summed[at].add(c, abandoned)
		}
	}
	add(s.calls, false)
	add(s.late, false)
	add(s.abandoned, true)
	add(s.lateAbandoned, true)
	return s.summed
}

func (item *flowItem) add(c *donav1.CallOutcome, abandoned bool) {
	count := uint64(max(c.Count, 1))
	item.count += count
	if abandoned || !c.Success {
		item.failed += count
	}
	item.longestUS = max(item.longestUS, c.LatencyUs)
	if len(c.LatenciesUs) > 0 {
		item.longestUS = max(item.longestUS, slices.Max(c.LatenciesUs))
	}
}
