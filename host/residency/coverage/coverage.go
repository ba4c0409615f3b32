// Package coverage finds the boundaries whose callers depend on a variant. Rollouts, deployments and
// retirement consult it, so that none of them leaves a boundary without an endpoint.
package coverage

import (
	"cmp"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/healthcheck/lastresort"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Source is the part of the service plane that Load reads.
type Source interface {
	EligibleRegions(tx store.ReadTx, service, variant string) ([]string, error)
	Policy(tx store.ReadTx, service string) (*donav1.ServicePolicy, error)
	Quarantined(tx store.ReadTx, service string) (*statev1.Quarantine, error)
	Variants(tx store.ReadTx, service string) ([]string, error)
	Weights(tx store.ReadTx, service string) (weights *statev1.Weights, version uint64, err error)
}

// Map has the regions of a service's variants. It is nil if no boundary applies to the service, and
// then nothing depends on any variant.
type Map struct {
	table            *regions.Table
	policy           *donav1.ServicePolicy
	eligible, silent map[string][]string // regions, by variant
	routed           []string
}

// Load reads where a service's variants run. It returns nil if plane is not a Source.
func Load(tx store.ReadTx, plane any, service string) (*Map, error) {
	source, isSource := plane.(Source)
	table, err := regions.Load(tx)
	if err != nil || !isSource || len(table.Boundaries()) == 0 {
		return nil, err
	}
	policy, policyErr := source.Policy(tx, service)
	present, presentErr := source.Variants(tx, service)
	weights, _, weightsErr := source.Weights(tx, service)
	quarantine, quarantineErr := source.Quarantined(tx, service)
	resort, err := lastresort.Load(tx, service)
	if err := cmp.Or(policyErr, presentErr, weightsErr, quarantineErr, err); err != nil || policy.GetCrossBoundary() {
		return nil, err
	}
	m := &Map{table: table, policy: policy, eligible: map[string][]string{}, silent: map[string][]string{}, routed: routed(weights.GetWeights())}
	for _, variant := range present {
		m.eligible[variant], err = source.EligibleRegions(tx, service, variant)
		if err != nil {
			return nil, err
		}
	}
	m.addSilent(resort.GetSilent())
	if len(weights.GetWeights()) == 0 {
		m.routed = slices.Clone(present)
	}
	for _, q := range quarantine.GetVariants() {
		m.routed = without(m.routed, q.Variant)
	}
	return m, nil
}

func (m *Map) addSilent(silent []*statev1.SilentEndpoint) {
	allowed := m.policy.GetResidency().GetAllowedRegions()
	for _, s := range silent {
		e := s.GetEndpoint()
		permitted := len(allowed) == 0 || slices.Contains(allowed, e.GetRegion())
		if permitted && m.table.Exclusion(e) == "" {
			m.silent[e.Variant] = append(m.silent[e.Variant], e.Region)
		}
	}
}

func routed(weights []*donav1.VariantWeight) (variants []string) {
	for _, w := range weights {
		if w.Weight+w.BasisPoints > 0 || w.Standby {
			variants = append(variants, w.Variant)
		}
	}
	return variants
}

func without(variants []string, unwanted ...string) []string {
	return slices.DeleteFunc(slices.Clone(variants), func(variant string) bool { return slices.Contains(unwanted, variant) })
}

func regionsOf(byVariant map[string][]string, variants []string) (all []string) {
	for _, variant := range variants {
		all = append(all, byVariant[variant]...)
	}
	return all
}

// Routed lists the variants that callers may use, because they have weight or are on standby.
func (m *Map) Routed(except ...string) []string {
	if m == nil {
		return nil
	}
	return without(m.routed, except...)
}

// Lacking returns the boundaries in which one of others has an eligible endpoint, and a variant has none.
func (m *Map) Lacking(variant string, others ...string) []string {
	if m == nil {
		return nil
	}
	return m.table.Emptied(m.policy, regionsOf(m.eligible, others), m.eligible[variant])
}

// Emptied returns the boundaries that would have no endpoint if only the remaining variants served.
// Silent endpoints count too, because a boundary that is cut off from the hosts requires them when it
// reconnects.
func (m *Map) Emptied(leaving, remaining []string) []string {
	if m == nil {
		return nil
	}
	return m.EmptiedBy(leaving, remaining, regionsOf(m.eligible, remaining))
}

// EmptiedBy is Emptied if the remaining variants are known to be alive only in some regions.
func (m *Map) EmptiedBy(leaving, remaining, alive []string) []string {
	if m == nil {
		return nil
	}
	now := m.table.Emptied(m.policy, regionsOf(m.eligible, leaving), alive)
	later := m.table.Emptied(m.policy, regionsOf(m.silent, leaving), slices.Concat(alive, regionsOf(m.silent, remaining)))
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(now, later))))
}

// Regions returns the regions of some boundaries.
func (m *Map) Regions(boundaries []string) (all []string) {
	for _, boundary := range boundaries {
		all = append(all, m.table.Members(boundary)...)
	}
	return all
}

// WithStandbys adds a standby to the next weights for each variant that they omit, although a boundary
// depends on it. A canary under analysis replaces nothing yet.
func (m *Map) WithStandbys(next []*donav1.VariantWeight) []*donav1.VariantWeight {
	if len(next) == 0 { // every variant serves
		return next
	}
	remaining := routed(next)
	if next[0].UnderAnalysis || next[0].Standby {
		remaining = without(remaining, next[0].Variant)
	}
	for _, variant := range m.Routed() {
		named := slices.ContainsFunc(next, func(w *donav1.VariantWeight) bool { return w.Variant == variant })
		if !named && len(m.Emptied([]string{variant}, remaining)) > 0 {
			next = append(next, &donav1.VariantWeight{Variant: variant, Standby: true})
			remaining = append(remaining, variant)
		}
	}
	return next
}

// Dependents returns the boundaries that the next weights would empty by giving a variant 0%.
func (m *Map) Dependents(variant string, next []*donav1.VariantWeight) []string {
	if !slices.Contains(m.Routed(), variant) {
		return nil
	}
	return m.Emptied([]string{variant}, routed(next))
}

// Name returns "boundary eu" or "boundaries ch, eu".
func Name(boundaries []string) string {
	if len(boundaries) == 1 {
		return "boundary " + boundaries[0]
	}
	return "boundaries " + strings.Join(boundaries, ", ")
}
