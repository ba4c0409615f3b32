package rollouts

import (
	"crypto/sha256"
	"encoding/hex"
	"strconv"

	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// RunKey is the key of the claim and the newest result of one check.
func RunKey(service string, query int) string {
	return "svc/" + service + "/query/" + strconv.Itoa(query)
}

// NewestEvidence returns the evidence with this SHA-256 among the newest results of a service's
// checks, or nil. The audit log has only the results that were current at a transition.
func NewestEvidence(tx store.ReadTx, service, hash string) ([]byte, error) {
	var r statev1.Rollout
	if err := LoadOptional(tx, Key(service), &r); err != nil {
		return nil, err
	}
	for i := range r.GetSpec().GetAnalysis() {
		var run statev1.QueryRun
		if err := LoadOptional(tx, RunKey(service, i), &run); err != nil {
			return nil, err
		}
		evidence := run.GetResult().GetEvidence()
		if sum := sha256.Sum256(evidence); hex.EncodeToString(sum[:]) == hash {
			return evidence, nil
		}
	}
	return nil, nil
}
