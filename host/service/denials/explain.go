package denials

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Services is the part of the service plane that says whether a boundary applies to a service.
type Services interface {
	Policy(tx store.ReadTx, service string) (*donav1.ServicePolicy, error)
	Variants(tx store.ReadTx, service string) ([]string, error)
}

// explainAll omits the callers that are admitted by now, and the services whose records are corrupt.
func explainAll(tx store.ReadTx, services Services, table *regions.Table, all []*statev1.DeniedCaller) (found []finding, failed error) {
	for _, d := range all { // continuing after an error lets Redis fetch the records together
		var text string
		var err error
		if d.Cause == statev1.DeniedCaller_CAUSE_UNPLACED {
			text, err = explainUnplaced(tx, services, table, d)
		} else {
			text, err = explainSharing(tx, d)
		}
		failed = cmp.Or(failed, corruption.Ignore(err))
		if text != "" {
			found = append(found, finding{groupOf(d), d.Lasting, text})
		}
	}
	return found, failed
}

// explainUnplaced returns "" for a service without endpoints, of which a caller can only want the flags.
func explainUnplaced(tx store.ReadTx, services Services, table *regions.Table, d *statev1.DeniedCaller) (string, error) {
	client := callerledger.Client{Origin: callerledger.Origin{Region: d.Region, IP: regions.IP(d.Address)}, Service: d.Caller}
	policy, policyErr := services.Policy(tx, d.Service)
	variants, variantsErr := services.Variants(tx, d.Service)
	place := client.Place(table)
	denied := place.Unplaced && len(variants) > 0 && !policy.GetCrossBoundary()
	if err := cmp.Or(policyErr, variantsErr); err != nil || !denied {
		return "", err
	}
	return callerledger.Describe(table, client, place), nil
}

func explainSharing(tx store.ReadTx, d *statev1.DeniedCaller) (string, error) {
	access, err := sharing.Load(tx, d.Service)
	if err != nil {
		return "", err
	}
	subject := "a caller"
	if d.Caller != "" {
		subject = "caller " + d.Caller
	}
	switch admits := access.Admits(d.Caller); {
	case d.Cause == statev1.DeniedCaller_CAUSE_CONSUMER && !admits:
		return subject + " is denied: " + access.Denial(d.Caller, ""), nil
	case d.Cause != statev1.DeniedCaller_CAUSE_REGION, !admits, access.MayWatch(d.Caller, d.Region):
		return "", nil
	}
	allowed := access.Rule.AllowedRegions
	text := fmt.Sprintf("%s is denied: %s is shared only in %s", subject, d.Service, strings.Join(allowed, ", "))
	if d.Region == "" {
		return text + ", and the caller declares no region; set one with --region or dona.WithCaller", nil
	}
	return fmt.Sprintf("%s; an admin can grant access from %s with dona share set %s --consumer '%s' --region %s", text, d.Region,
		d.Service, strings.Join(access.Rule.Consumers, ","), strings.Join(append(slices.Clone(allowed), d.Region), ",")), nil
}
