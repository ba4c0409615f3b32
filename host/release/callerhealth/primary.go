package callerhealth

import (
	"cmp"
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// TroubledPrimaries returns each primary that is not known to be available once, those that are down first.
func TroubledPrimaries(connections *donav1.ConnectionStatus) (troubled []*donav1.Primary) {
	for _, p := range connections.GetPrimaries() {
		listed := slices.ContainsFunc(troubled, func(other *donav1.Primary) bool { return other.EndpointId == p.EndpointId })
		if p.State > donav1.Primary_STATE_AVAILABLE && !listed {
			troubled = append(troubled, p)
		}
	}
	slices.SortStableFunc(troubled, func(a, b *donav1.Primary) int { return cmp.Compare(a.State, b.State) })
	return troubled
}

// explainPrimaries makes a TCP service's troubled primary the headline. It reports whether the state of
// the primaries explains whatever callers experience, so that advice about variants would mislead.
func (d diagnosis) explainPrimaries() (explained bool) {
	for i, p := range TroubledPrimaries(d.status.Connections) {
		if i == 0 {
			d.Summary, d.Failing = p.Problem, d.Failing || p.State == donav1.Primary_STATE_DOWN
		} else {
			d.addCause("%s", p.Problem)
		}
	}
	// The status has a warning for callers without a primary.
	return slices.ContainsFunc(d.status.Connections.GetPrimaries(), func(p *donav1.Primary) bool { return p.Problem != "" })
}
