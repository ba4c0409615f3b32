package residencyreport

import (
	"slices"

	"github.com/dodona-project/dodona/host/residency/attestset"
	"github.com/dodona-project/dodona/internal/protocol/residency"
)

// notProvable lists the limits that no gap shows.
func (r *Report) notProvable(chains []attestset.Chain, hasNonce bool) []string {
	limits := []string{
		"Where other traffic went. A connection to a database, a queue or any other server is recorded only if its caller made it through Dodona. Replication, logs and Dodona's own health probes and rehearsals are not counted.",
		"That every customer entered through the right region. A boundary applies from the first caller inside it.",
		"That a network is physically where its region's name says, or that an address still belonged to the instance that registered it.",
		"That callers reported truthfully, or that none ran from its disk cache without ever reaching Dodona.",
		"That the holder of the signing key did not rewrite entries before anyone first verified them.",
	}
	sendsNoFinalReport := func(g Gap) bool {
		return slices.Contains([]residency.Reason{residency.NoAccount, residency.NoReports, residency.XDS}, g.Reason)
	}
	if slices.ContainsFunc(r.Gaps, sendsNoFinalReport) {
		limits = append(limits, "That a caller which sends no final report had stopped when it closed its connection.")
	}
	if slices.ContainsFunc(chains, func(c attestset.Chain) bool { return !c.Continued }) {
		limits = append(limits, "That the log continues the one from an earlier audit. This verification had no saved checkpoint for some or all of it, or the records do not reach it.")
	}
	if !hasNonce {
		limits = append(limits, "That these records are the latest. That requires the nonce of the request that fetched them.")
	}
	return limits
}
