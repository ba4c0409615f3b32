package planner

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/routing/plan"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Services reads the plans and the endpoints of services.
type Services interface {
	Plan(tx store.ReadTx, service string) (*statev1.PlanState, error)
	Policy(tx store.ReadTx, service string) (*donav1.ServicePolicy, error)
	Instances(tx store.ReadTx, service, variant string) ([]*statev1.EndpointState, error)
}

// LoadExclusion is Exclusion for the stored plan and endpoints of a service.
func LoadExclusion(tx store.ReadTx, services Services, service, variant string) (string, error) {
	stored, err := services.Plan(tx, service)
	if err != nil || !plan.MayExclude(stored.GetPlan()) {
		return "", err
	}
	policy, policyErr := services.Policy(tx, service)
	instances, err := services.Instances(tx, service, variant)
	c := &donav1.ConfigSnapshot{Plan: stored.Plan, Residency: policy.GetResidency()}
	for _, e := range instances {
		if !e.GetDraining() && !e.GetOut() && !e.GetMisplaced() {
			c.Endpoints = append(c.Endpoints, e.GetEndpoint())
		}
	}
	return Exclusion(c, variant), cmp.Or(policyErr, err)
}

// Exclusion explains that a variant has eligible endpoints, but that the plan selects none of
// them. It is empty if that is not the case.
func Exclusion(c *donav1.ConfigSnapshot, variant string) string {
	regions := c.GetResidency().GetAllowedRegions()
	eligible := false
	for _, e := range c.GetEndpoints() {
		resident := len(regions) == 0 || slices.Contains(regions, e.GetRegion())
		usable := resident && e.GetLbWeight() > 0
		if e.GetVariant() != variant || !usable {
			continue
		}
		if plan.Selects(c.GetPlan(), e) {
			return ""
		}
		eligible = true
	}
	if !eligible {
		return ""
	}
	return fmt.Sprintf("strategy %s gives no traffic to any endpoint of %s; start %[2]s where the strategy sends traffic, or change the strategy",
		c.GetPlan().GetStrategy(), variant)
}
