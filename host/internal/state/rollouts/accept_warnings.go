package rollouts

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/internal/state/cluster"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Released returns the variant that is stable during or after r, and the accepted differences with
// which it was promoted.
func Released(r *statev1.Rollout) (variant string, accepted []string) {
	if Promoted(r) {
		return r.GetSpec().GetCanaryVariant(), r.GetAccepted()
	}
	return r.GetSpec().GetStableVariant(), r.GetStableAccepted()
}

// AcceptWarnings reports the obsolete entries of an accept list, and hosts that ignore it. r is the
// service's newest rollout. An obsolete entry still applies, because it may precede its change.
func AcceptWarnings(tx store.ReadTx, r *statev1.Rollout, list []string) (warnings []string, _ error) {
	if len(list) == 0 {
		return nil, nil
	}
	stable, released := Released(r)
	obsolete := slices.DeleteFunc(Union(list), func(entry string) bool { return !slices.Contains(released, entry) })
	if len(obsolete) > 0 {
		const format = "the accept list has obsolete entries, with which %s was already promoted; remove them, unless their change is still to come: %s"
		warnings = append(warnings, fmt.Sprintf(format, stable, strings.Join(obsolete, ", ")))
	}
	old, err := cluster.RunsRelease(tx, "0.0", "0.1", "0.2", "0.3", "0.4", "0.5")
	if old {
		warnings = append(warnings, "the accept list is ignored by a host older than 0.6.0, which may roll back an intended change; upgrade every host")
	}
	return warnings, err
}
