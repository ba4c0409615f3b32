package records

import (
	"slices"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// maxAcceptedVariants is how many variants of a service can have accepted differences. The
// oldest is forgotten.
const maxAcceptedVariants = 16

// AcceptedKey is the key of a service's accepted differences.
func AcceptedKey(service string) string { return "svc/" + service + "/accepted" }

// Union returns the distinct differences of several lists, sorted.
func Union(lists ...[]string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(lists...))))
}

// AcceptList returns the accept list with which a rollout started.
func AcceptList(r *statev1.Rollout) []string { return Union(r.GetSpec().GetAccept(), r.GetDeclared()) }

// AcceptedIn returns the built-in differences that a rollout, and the standby watch after it, ignore.
func AcceptedIn(tx store.ReadTx, r *statev1.Rollout) ([]string, error) {
	all, err := AllAcceptedIn(tx, r)
	return classify.WithoutOwn(all), err
}

// AllAcceptedIn is AcceptedIn with the differences that the user's checks have named.
func AllAcceptedIn(tx store.ReadTx, r *statev1.Rollout) ([]string, error) {
	own, err := AcceptedFor(tx, r.GetSpec().GetService(), r.GetSpec().GetCanaryVariant())
	return Union(own, AcceptList(r), r.GetInherited(), r.GetAccepted()), err
}

// Accepted returns the built-in differences that are accepted for a variant.
func Accepted(tx store.ReadTx, service, variant string) ([]string, error) {
	var r statev1.Rollout
	if err := LoadOptional(tx, Key(service), &r); err != nil {
		return nil, err
	}
	if r.Spec != nil && r.Spec.CanaryVariant == variant {
		return AcceptedIn(tx, &r)
	}
	accepted, err := AcceptedFor(tx, service, variant)
	return classify.WithoutOwn(accepted), err
}

// AcceptedOwn returns the differences of the user's checks that are accepted for a variant. Those
// checks may still run after its promotion, and after the next rollout has begun.
func AcceptedOwn(tx store.ReadTx, service, variant string) ([]string, error) {
	var r statev1.Rollout
	if err := LoadOptional(tx, Key(service), &r); err != nil {
		return nil, err
	}
	accepted, err := AcceptedFor(tx, service, variant)
	switch variant {
	case r.GetSpec().GetCanaryVariant():
		accepted = Union(accepted, r.Inherited, r.Accepted)
	case r.GetSpec().GetStableVariant():
		accepted = Union(accepted, r.StableAccepted)
	}
	return classify.OnlyOwn(accepted), err
}

// AcceptedFor returns the differences that were accepted for a variant by name. Its promotion
// moves them to the rollout's record.
func AcceptedFor(tx store.ReadTx, service, variant string) ([]string, error) {
	var record statev1.AcceptedDifferences
	err := LoadOptional(tx, AcceptedKey(service), &record)
	for _, v := range record.Variants {
		if v.Variant == variant {
			return v.Differences, err
		}
	}
	return nil, err
}

// SaveAccepted replaces the accepted differences of one variant.
func SaveAccepted(tx store.Tx, service, variant string, differences []string) error {
	var record statev1.AcceptedDifferences
	if err := LoadOptional(tx, AcceptedKey(service), &record); err != nil {
		return err
	}
	all := slices.DeleteFunc(record.Variants, func(v *statev1.VariantDifferences) bool { return v.Variant == variant })
	if len(differences) > 0 {
		all = append(all, &statev1.VariantDifferences{Variant: variant, Differences: differences})
	}
	if len(all) == 0 {
		return tx.Delete(AcceptedKey(service))
	}
	record.Variants = all[max(0, len(all)-maxAcceptedVariants):]
	return store.Save(tx, AcceptedKey(service), &record)
}
