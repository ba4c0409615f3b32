package rollouts

import (
	"slices"

	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// maxAcceptedVariants is how many variants of a service can have accepted differences. The
// oldest is forgotten.
const maxAcceptedVariants = 16

// AcceptedKey is the key of a service's accepted differences.
func AcceptedKey(service string) string { return "svc/" + service + "/accepted" }

// Accepted returns the differences that the compare gate ignores until a variant is promoted.
func Accepted(tx store.ReadTx, service, variant string) ([]string, error) {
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
