package records

import (
	"fmt"
	"slices"
	"strings"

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

// AcceptWarnings reports the obsolete entries of an accept list. r is the service's newest rollout.
// An obsolete entry still applies, because it may precede its change.
func AcceptWarnings(r *statev1.Rollout, list []string) []string {
	stable, released := Released(r)
	obsolete := slices.DeleteFunc(Union(list), func(entry string) bool { return !slices.Contains(released, entry) })
	if len(obsolete) == 0 {
		return nil
	}
	const format = "the accept list has obsolete entries, with which %s was already promoted; remove them, unless their change is still to come: %s"
	return []string{fmt.Sprintf(format, stable, strings.Join(obsolete, ", "))}
}
