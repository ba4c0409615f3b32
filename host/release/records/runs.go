package records

import (
	"crypto/sha256"
	"encoding/hex"
	"strconv"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// RunKey is the key of the claim and the newest result of one check.
func RunKey(service string, query int) string {
	return "svc/" + service + "/query/" + strconv.Itoa(query)
}

// PromotedRunKey is RunKey for a check that continues after its rollout's promotion.
func PromotedRunKey(service string, query int) string {
	return "svc/" + service + "/promoted/" + strconv.Itoa(query)
}

// NewestEvidence returns the evidence with this SHA-256 among the newest results of a service's
// checks, or nil. The audit log has only the results that were current at a transition.
func NewestEvidence(tx store.ReadTx, service, hash string) ([]byte, error) {
	var keys []string
	for i := range limits.AnalysisQueries + 1 { // and the canary's own tests
		keys = append(keys, RunKey(service, i), PromotedRunKey(service, i))
	}
	if _, err := tx.GetMany(keys...); err != nil { // one round trip
		return nil, err
	}
	for _, key := range keys {
		var run statev1.QueryRun
		if err := LoadOptional(tx, key, &run); err != nil {
			return nil, err
		}
		evidence := run.GetResult().GetEvidence()
		if sum := sha256.Sum256(evidence); hex.EncodeToString(sum[:]) == hash {
			return evidence, nil
		}
	}
	return nil, nil
}
