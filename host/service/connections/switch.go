package connections

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// CheckPrimary validates the primary of a request.
func CheckPrimary(req *donav1.SetServicePolicyRequest) error {
	if req.Primary != "" {
		return cmp.Or(refusal.Check("primary", limits.ID(req.Primary)), refusal.Check("primary_for", limits.OptionalName(req.PrimaryFor)))
	}
	if req.PrimaryFor != "" {
		return refusal.Field("primary_for", "requires primary")
	}
	return nil
}

func primaryError(format string, args ...any) error {
	return &refusal.Error{Kind: refusal.Precondition, Field: "primary", Text: fmt.Sprintf(format, args...)}
}

// SetPrimary switches the callers in callerRegion's group to an endpoint. Without that region, it
// switches those in the endpoint's own group, and all other callers of the primary that it replaces.
func (c Editor) SetPrimary(actor, id, callerRegion string) error {
	record, recordErr := c.load()
	e, err := c.manager.services.Endpoint(c.tx, c.service, id)
	switch err := cmp.Or(recordErr, err); {
	case err != nil:
		return err
	case e == nil:
		return primaryError("is %s, which is not a registered endpoint of %s; dona status %[2]s lists them", limits.Quote(id), c.service)
	case !e.Tcp:
		return primaryError("is %s, which is not registered with --tcp: only a TCP service has a primary", limits.Quote(id))
	case !stored.Live(e):
		return primaryError("is %s, which cannot serve; dona status %s shows why", limits.Quote(id), c.service)
	}
	record.Tcp = cmp.Or(record.Tcp, &statev1.TcpRule{Enabled: true, Manual: true})
	rule, to := record.Tcp, endpointID(e.Endpoint)
	groups, err := c.groups(rule)
	if err != nil {
		return err
	}
	own, found := groupOf(groups, cmp.Or(callerRegion, to.region))
	if callerRegion != "" && !slices.Contains(own.regions, callerRegion) {
		return refusal.Field("primary_for", "is %s, which is not a defined region; dona region list shows them", limits.Quote(callerRegion))
	}
	if !found || !own.reaches(to.region) {
		return primaryError("is %s in region %s, which a boundary or the residency policy keeps these callers from using", limits.Quote(id), limits.Quote(to.region))
	}
	// A primary in another boundary is not replaced, even if these callers once used it.
	replaced := slices.DeleteFunc(own.assigned(rule), func(p primaryID) bool {
		home, _ := groupOf(groups, p.region)
		return callerRegion != "" || home.boundary != own.boundary
	})
	for _, g := range groups {
		current, ok := g.recorded(rule)
		follows := ok && slices.Contains(replaced, current) && g.reaches(to.region)
		if g.boundary != own.boundary && !follows {
			continue
		}
		if err := c.assign(rule, g, to, actor, ""); err != nil {
			return err
		}
	}
	if err := c.completeSwitch(actor, groups, rule, to, callerRegion); err != nil {
		return err
	}
	c.beginEpoch(record) // even for the stored primary, since callers may know of one that the store has lost
	if err := c.save(record); err != nil {
		return err
	}
	return c.SettlePrimaries()
}
