package delivery

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/planner"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/residency/coverage"
	"github.com/dodona-project/dodona/host/store"
)

// missing lists what a deployment waits for before traffic can move to its variant.
func (c *Controller) missing(tx store.ReadTx, d *statev1.DeploymentState) ([]string, error) {
	missing, err := c.missingRegions(tx, d)
	if err != nil || len(missing) > 0 {
		return missing, err
	}
	// Traffic goes to a whole variant, so one endpoint of another release is too many.
	if n, err := c.otherReleaseEndpoints(tx, d); err != nil || n > 0 {
		return []string{fmt.Sprintf("endpoints of %s that run another release: %d; replace them, or register them with --release %s if they run this one",
			d.GetVariant(), n, d.GetSpec().GetReleaseId())}, err
	}
	if d.GetSpec().GetStrategy() == canary {
		return nil, nil // its rollout waits for capacity, for the plan and for boundaries
	}
	excluded, err := planner.LoadExclusion(tx, c.o.Plane, d.GetService(), d.GetVariant())
	if err != nil || excluded != "" {
		return []string{excluded}, err
	}
	covered, err := coverage.Load(tx, c.o.Plane, d.GetService())
	if lacking := covered.Lacking(d.GetVariant(), covered.Routed()...); err != nil || len(lacking) > 0 {
		return []string{fmt.Sprintf("no endpoint of %s in %s", d.GetVariant(), coverage.Name(lacking))}, err
	}
	return c.missingCapacity(tx, d)
}

// missingRegions requires an eligible endpoint in each of the deployment's regions, or
// anywhere if it has none.
func (c *Controller) missingRegions(tx store.ReadTx, d *statev1.DeploymentState) (missing []string, err error) {
	service, variant, regions := d.GetService(), d.GetVariant(), d.GetSpec().GetRegions()
	if len(regions) == 0 {
		n, err := c.o.Plane.LegalEndpoints(tx, service, variant)
		if err == nil && n == 0 {
			missing = []string{fmt.Sprintf("no eligible endpoint of %s", variant)}
		}
		return missing, err
	}
	for _, region := range regions {
		n, allowed, err := c.o.Plane.LegalIn(tx, service, variant, region)
		switch {
		case err != nil:
			return nil, err
		case !allowed:
			missing = append(missing, fmt.Sprintf("the residency policy does not allow %s", region))
		case n == 0:
			missing = append(missing, fmt.Sprintf("no endpoint of %s in %s", variant, region))
		}
	}
	return missing, nil
}

// missingCapacity compares the variant's endpoint count with that of the variant it replaces.
func (c *Controller) missingCapacity(tx store.ReadTx, d *statev1.DeploymentState) ([]string, error) {
	previous, err := c.previous(tx, d.GetService(), d.GetVariant())
	if err != nil || previous == "" {
		return nil, err
	}
	serving, err := c.o.Plane.LegalEndpoints(tx, d.GetService(), previous)
	if err != nil {
		return nil, err
	}
	percent := 100
	if p := d.GetSpec().MinCapacityPercent; p != nil {
		percent = int(*p)
	}
	have, err := c.o.Plane.LegalEndpoints(tx, d.GetService(), d.GetVariant())
	if need := (serving*percent + 99) / 100; have < need {
		return []string{fmt.Sprintf("%s has %d of the %d endpoints required to replace %s; see --min-capacity", d.GetVariant(), have, need, previous)}, err
	}
	return nil, err
}

// previous returns the variant that a deployment of variant replaces: the other one with the most
// weight or, in a service without weights, the most endpoints. It is empty if there is none.
func (c *Controller) previous(tx store.ReadTx, service, variant string) (string, error) {
	w, _, err := c.o.Plane.Weights(tx, service)
	if err != nil {
		return "", err
	}
	shares := w.GetWeights()
	if len(shares) == 0 {
		if shares, err = c.endpointShares(tx, service); err != nil {
			return "", err
		}
	}
	var largest *donav1.VariantWeight
	for _, v := range shares {
		if v.GetVariant() != variant && v.GetWeight() > largest.GetWeight() {
			largest = v
		}
	}
	return largest.GetVariant(), nil
}

// endpointShares weights each variant by its number of eligible endpoints.
func (c *Controller) endpointShares(tx store.ReadTx, service string) (shares []*donav1.VariantWeight, err error) {
	variants, err := c.o.Plane.Variants(tx, service)
	for _, v := range variants {
		n, err := c.o.Plane.LegalEndpoints(tx, service, v)
		if err != nil {
			return nil, err
		}
		shares = append(shares, &donav1.VariantWeight{Variant: v, Weight: uint32(n)})
	}
	return shares, err
}

// otherReleaseEndpoints counts the variant's endpoints that state another release, or that
// state none and were left over from one. Those that are shutting down do not count.
func (c *Controller) otherReleaseEndpoints(tx store.ReadTx, d *statev1.DeploymentState) (n int, err error) {
	instances, err := c.o.Plane.Instances(tx, d.GetService(), d.GetVariant())
	for _, e := range instances {
		switch {
		case e.GetDraining() && !e.GetFailed():
		case e.GetReleaseId() != "":
			if e.GetReleaseId() != d.GetSpec().GetReleaseId() {
				n++
			}
		case records.HasProcess(d.GetLeftovers(), e):
			n++
		}
	}
	return n, err
}

// leftovers identifies the outdated endpoints of the release's variant if its last deployment
// was of a different build. Otherwise the endpoints are assumed to run this release.
func (c *Controller) leftovers(tx store.ReadTx, release *donav1.Release) (*statev1.Leftovers, error) {
	history, err := loadDeployments(tx, release.GetService())
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(history, func(d *statev1.DeploymentState) bool { return d.GetVariant() == release.GetVariant() })
	if i < 0 {
		return nil, nil
	}
	if same, err := sameBuild(tx, history[i].GetSpec().GetReleaseId(), release); err != nil || same {
		return history[i].GetLeftovers(), err // a retry waits for the same endpoints to go
	}
	instances, err := c.o.Plane.Instances(tx, release.GetService(), release.GetVariant())
	var record statev1.ReleaseState
	_, loadErr := store.Load(tx, releaseKey(release.GetService(), release.GetNumber()), &record)
	// Without a list of processes, only the second of the release's creation is known.
	createdMS := cmp.Or(record.Older.GetRegisteredByMs(), release.GetCreatedUnix()*1000+999)
	if createdMS <= history[i].GetCreatedMs() {
		return records.RecordProcesses(instances, tx.Now()), cmp.Or(err, loadErr)
	}
	// The release is the variant's next one, so the processes that started after it run it.
	older := slices.DeleteFunc(instances, func(e *statev1.EndpointState) bool { return e.GetRegisteredMs() > createdMS })
	return cmp.Or(record.Older, records.RecordProcesses(older, time.UnixMilli(createdMS))), cmp.Or(err, loadErr)
}

// sameBuild reports whether the release with that ID has the same artifact and configuration
// as release. A deleted release does not.
func sameBuild(tx store.ReadTx, id string, release *donav1.Release) (bool, error) {
	service, number, err := parseReleaseID(id)
	if err != nil {
		return false, err
	}
	other, err := loadRelease(tx, service, number)
	return other.GetArtifactId() == release.GetArtifactId() && maps.Equal(other.GetConfig(), release.GetConfig()), err
}
