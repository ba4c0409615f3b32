// Package purpose defines why an HTTP request is sent to an endpoint. One table specifies for each
// purpose what counts as evidence, and which attempts may follow.
package purpose

// Purpose is the reason for one attempt.
type Purpose uint8

const (
	Routed      Purpose = iota // the weights, an open page or failover selected the endpoint
	Compared                   // a rollout's traffic split did
	Flagged                    // a flag did
	Monitor                    // a metrics scrape or a health probe, which avoids the canary
	Trial                      // it tests the old version, after failures on the new one
	Opinion                    // a copy for stable of a request that had a symptom on the canary
	Search                     // a repetition on another of the visitor's variants
	BlindSearch                // the same on any variant with weight, because the visitor's are unknown
	Preview                    // a token selected the canary, which even failover does not leave
)

// Effect is something that an attempt may cause.
type Effect uint8

const (
	ReportOutcome  Effect = 1 << iota // its outcome counts for the verdict and for outlier ejection
	ReportActivity                    // it counts as an open call, and in the history of its route
	RememberPage                      // its page may be rehearsed
	PinEndpoint                       // a sticky visitor stays on its endpoint
	ThenOpinion                       // an Opinion may follow
	ThenSearch                        // a Search or BlindSearch may begin
)

var effects = [...]Effect{
	Routed:      ReportActivity | ReportOutcome | RememberPage | PinEndpoint | ThenSearch,
	Compared:    ReportActivity | ReportOutcome | RememberPage | PinEndpoint | ThenSearch | ThenOpinion,
	Flagged:     ReportActivity | ReportOutcome | PinEndpoint | ThenSearch,
	Monitor:     ReportActivity | PinEndpoint | ThenSearch,
	Trial:       ReportActivity | ReportOutcome | ThenSearch,
	Opinion:     ReportActivity | PinEndpoint,
	Search:      ReportActivity | ReportOutcome,
	BlindSearch: ReportActivity | ReportOutcome,
	Preview:     PinEndpoint,
}

// Allows reports whether an attempt with this purpose may have an effect.
func (p Purpose) Allows(e Effect) bool { return effects[p]&e != 0 }

// ForPick returns the purpose of an attempt once its endpoint is known. Only that of ordinary
// traffic depends on what selected the endpoint.
func (p Purpose) ForPick(byFlag, bySplit bool) Purpose {
	switch {
	case p != Routed && p != Compared && p != Flagged:
		return p
	case byFlag:
		return Flagged
	case bySplit:
		return Compared
	}
	return Routed
}

// ForSearch returns the purpose with which a request is repeated on another variant.
func (p Purpose) ForSearch(blind bool) Purpose {
	switch {
	case p == Monitor:
		return p
	case blind:
		return BlindSearch
	}
	return Search
}
