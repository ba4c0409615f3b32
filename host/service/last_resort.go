package service

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/healthcheck/lastresort"
	"github.com/dodona-project/dodona/host/planner"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/routing/plan"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"github.com/dodona-project/dodona/sdk/dona/digest"
)

const (
	// maxLastResort limits a service's silent endpoints and, separately, the unhealthy
	// and terminating ones that a snapshot offers.
	maxLastResort    = lastresort.MaxEndpoints
	lastResortWeight = 100
)

// lastResortCause is unspecified for an endpoint that is eligible or must not be used. A
// leased endpoint that drains is deregistering, and waits for its calls to stop.
func lastResortCause(e *statev1.EndpointState) donav1.LastResortEndpoint_Cause {
	switch {
	case e.GetFailed(), e.GetOut() && !e.Draining:
		return donav1.LastResortEndpoint_CAUSE_UNHEALTHY
	case e.GetDraining() && e.Source != "" && !e.Stopped:
		return donav1.LastResortEndpoint_CAUSE_TERMINATING
	}
	return donav1.LastResortEndpoint_CAUSE_UNSPECIFIED
}

// addLastResort completes a snapshot's routing: it lists what may serve a request without
// an eligible endpoint, and applies what it can for clients that ignore that list.
func (p *Plane) addLastResort(tx store.ReadTx, s *Snapshot) error {
	c := s.Config
	policy, err := p.Policy(tx, c.Service)
	if err != nil {
		return err
	}
	state, err := lastresort.Load(tx, c.Service)
	if err != nil {
		return err
	}
	if err := p.omitOldQuarantines(tx, s, state.Silent); err != nil {
		return err
	}
	configured, _, err := p.routedWeights(tx, c.Service) // a copy, which failOver does not change
	if err != nil {
		return err
	}
	if configured.Proportional && len(c.Weights) > 1 {
		history, err := p.VariantHistory(tx, c.Service)
		if err != nil {
			return err
		}
		fitToEndpoints(configured.Weights, c, history)
		fitToEndpoints(c.Weights, c, history)
	}
	excluded := exclusionNote(c)
	if policy.LastResortDisabled {
		s.degraded = excluded
		failOver(c)
		return nil
	}
	r := &donav1.LastResort{Endpoints: s.lastResortEndpoints(state.Silent)}
	r.Variants = otherVariants(c, r.Endpoints)
	if err := p.omitUnfit(tx, s, r); err != nil {
		return err
	}
	if w := configured.Weights; configured.RolloutId != "" && len(w) > 0 && (w[0].UnderAnalysis || w[0].Standby) {
		r.Canary = w[0].Variant
	}
	s.degraded = cmp.Or(s.fallBack(r), excluded)
	// Even an empty last resort permits the endpoints that the plan excludes.
	if len(r.Endpoints)+len(r.Variants) == 0 && !plan.MayExclude(c.Plan) {
		return nil
	}
	watched := cmp.Or(s.watched, s).Config
	if c.LastResort, watched.LastResort = r, r; !equalWeights(configured.Weights, watched.Weights) {
		r.Weights = configured.Weights
	}
	return nil
}

// exclusionNote names a variant that should serve, but whose endpoints the plan excludes. Without
// weights, it is enough that any variant can serve.
func exclusionNote(c *donav1.ConfigSnapshot) (note string) {
	if !plan.MayExclude(c.Plan) {
		return ""
	}
	serving := servingVariants(c)
	for _, w := range c.Weights {
		if w.Weight+w.BasisPoints > 0 && serving[w.Variant] {
			note = cmp.Or(note, planner.Exclusion(c, w.Variant))
		}
	}
	if len(c.Weights) > 0 {
		return note
	}
	for _, variant := range slices.Sorted(maps.Keys(serving)) {
		note = planner.Exclusion(c, variant)
		if note == "" {
			break
		}
	}
	return note
}

// omitUnfit removes the variants whose instances were told to stop. It also removes those that have never
// served, while the split may recover or they await an approval or their own tests. If the split names a
// retired one, it does so at 0% without standby, which excludes it already.
func (p *Plane) omitUnfit(tx store.ReadTx, s *Snapshot, r *donav1.LastResort) error {
	if len(r.Variants) == 0 {
		return nil
	}
	history, historyErr := p.VariantHistory(tx, s.Config.Service)
	needsApproval, err := approvesBeforeTraffic(tx, s.Config.Service)
	retired, trusted, mayRecover := retiredVariants(history), trustedVariants(history), s.splitMayRecover(r)
	var unfit []string
	for _, variant := range r.Variants {
		hasTests := slices.ContainsFunc(s.stored, func(e *item[*donav1.Endpoint]) bool { return e.hasTests && e.message.Variant == variant })
		awaitsTests := hasTests && !slices.Contains(unorderedVariants(history), variant)
		isNew, gated := !slices.Contains(trusted, variant), needsApproval || awaitsTests
		held := isNew && (mayRecover || gated)
		if held || slices.Contains(retired, variant) {
			unfit = append(unfit, variant)
		}
		s.withheld = s.withheld || held && !gated
	}
	r.Variants = slices.DeleteFunc(r.Variants, func(variant string) bool { return slices.Contains(unfit, variant) })
	r.Endpoints = slices.DeleteFunc(r.Endpoints, func(e *donav1.LastResortEndpoint) bool { return slices.Contains(unfit, e.Endpoint.Variant) })
	return cmp.Or(historyErr, err)
}

// splitMayRecover reports whether a variant of the split has an endpoint that is not deregistering. It
// may be unhealthy, starting or silent.
func (s *Snapshot) splitMayRecover(r *donav1.LastResort) bool {
	c := s.Config
	inSplit := func(e *donav1.Endpoint) bool {
		return slices.ContainsFunc(c.Weights, func(w *donav1.VariantWeight) bool { return w.Variant == e.Variant })
	}
	registered := slices.ContainsFunc(s.stored, func(e *item[*donav1.Endpoint]) bool {
		excluded := e.misplaced || s.lacksMTLS(e.message)
		usable := (e.message.LbWeight > 0 || e.starting) && !excluded
		return usable && inSplit(e.message) && permitted(c, e.message)
	})
	return registered || slices.ContainsFunc(r.Endpoints, func(e *donav1.LastResortEndpoint) bool {
		return e.Cause != donav1.LastResortEndpoint_CAUSE_TERMINATING && inSplit(e.Endpoint)
	})
}

func equalWeights(a, b []*donav1.VariantWeight) bool {
	return slices.EqualFunc(a, b, func(a, b *donav1.VariantWeight) bool { return proto.Equal(a, b) })
}

// permitted reports whether an endpoint's region and variant may serve as a last resort.
// A variant that the split lists at 0% without standby was withdrawn on purpose.
func permitted(c *donav1.ConfigSnapshot, e *donav1.Endpoint) bool {
	regions := c.GetResidency().GetAllowedRegions()
	return (len(regions) == 0 || slices.Contains(regions, e.Region)) && !slices.Contains(c.QuarantinedVariants, e.Variant) &&
		!slices.ContainsFunc(c.Weights, func(w *donav1.VariantWeight) bool {
			return w.Variant == e.Variant && w.Weight+w.BasisPoints == 0 && !w.Standby
		})
}

func (s *Snapshot) lastResortEndpoints(silent []*statev1.SilentEndpoint) (all []*donav1.LastResortEndpoint) {
	add := func(e *donav1.Endpoint, cause donav1.LastResortEndpoint_Cause, silence *statev1.SilentEndpoint) {
		usable := e.GetId() != "" && !s.closed && !s.unreachable(e)
		if usable && permitted(s.Config, e) && !s.regions.Excludes(e) {
			e = proto.CloneOf(e)
			e.LbWeight = lastResortWeight
			all = append(all, &donav1.LastResortEndpoint{
				Endpoint: e, Cause: cause, SilentUnixMs: silence.GetSinceMs(), ConfirmedUnixMs: silence.GetConfirmedMs(),
			})
		}
	}
	unclaimed := make(map[string]bool, len(silent)) // addresses
	for _, e := range silent {
		unclaimed[e.Endpoint.GetAddress()] = true
	}
	for _, e := range s.stored {
		delete(unclaimed, e.message.Address)
		if e.cause != 0 && len(all) < maxLastResort {
			add(e.message, e.cause, nil)
		}
	}
	for _, e := range silent {
		// A registration of the same ID or address takes precedence over the entry.
		if _, registered := findEndpoint(s.stored, e.Endpoint.GetId()); !registered && unclaimed[e.Endpoint.GetAddress()] {
			add(e.Endpoint, donav1.LastResortEndpoint_CAUSE_SILENT, e)
		}
	}
	slices.SortFunc(all, func(a, b *donav1.LastResortEndpoint) int { return cmp.Compare(a.Endpoint.Id, b.Endpoint.Id) })
	return all
}

func findEndpoint(items []*item[*donav1.Endpoint], id string) (int, bool) {
	return slices.BinarySearchFunc(items, id, func(e *item[*donav1.Endpoint], id string) int { return cmp.Compare(e.id, id) })
}

// otherVariants lists the permitted variants that the split does not name, those with the
// most eligible endpoints first.
func otherVariants(c *donav1.ConfigSnapshot, spare []*donav1.LastResortEndpoint) []string {
	if len(c.Weights) == 0 {
		return nil
	}
	outside := func(e *donav1.Endpoint) bool {
		return !slices.ContainsFunc(c.Weights, func(w *donav1.VariantWeight) bool { return w.Variant == e.Variant })
	}
	eligible := map[string]int{}
	for _, e := range spare {
		if outside(e.Endpoint) {
			eligible[e.Endpoint.Variant] = 0
		}
	}
	for _, e := range c.Endpoints {
		if e.LbWeight > 0 && outside(e) && permitted(c, e) {
			eligible[e.Variant]++
		}
	}
	names := slices.SortedFunc(maps.Keys(eligible), func(a, b string) int { return cmp.Or(eligible[b]-eligible[a], cmp.Compare(a, b)) })
	return names[:min(len(names), maxLastResort)]
}

// fallBack changes the weights and endpoints if nothing else can serve, and describes the
// last resort that is in use. Silent endpoints are never listed: a client that ignores
// LastResort would not stop using them.
func (s *Snapshot) fallBack(r *donav1.LastResort) string {
	c := s.Config
	if len(r.Endpoints)+len(r.Variants) == 0 {
		failOver(c)
		return standbyNote(c)
	}
	note := stableNote(c, r)
	if moved, serves := moveWeights(c, r.Variants); serves {
		return cmp.Or(note, moved)
	}
	unhealthy := slices.DeleteFunc(slices.Clone(r.Endpoints), func(e *donav1.LastResortEndpoint) bool {
		return e.Cause == donav1.LastResortEndpoint_CAUSE_SILENT
	})
	if len(unhealthy) > 0 {
		s.watched = s.withListed(unhealthy)
		moveWeights(s.watched.Config, r.Variants)
	}
	return fmt.Sprintf("no endpoint is eligible; the last resort is %d unhealthy or terminating and %d silent", len(unhealthy), len(r.Endpoints)-len(unhealthy))
}

// withListed returns an unsealed copy of a snapshot in which the given endpoints are eligible.
func (s *Snapshot) withListed(extra []*donav1.LastResortEndpoint) *Snapshot {
	endpoints := slices.Clone(s.endpoints)
	for _, e := range extra {
		listed := &item[*donav1.Endpoint]{id: e.Endpoint.Id, message: e.Endpoint, hash: digest.EndpointItem(e.Endpoint)}
		if at, found := findEndpoint(endpoints, listed.id); found {
			endpoints[at] = listed
		} else {
			endpoints = slices.Insert(endpoints, at, listed)
		}
	}
	return s.withEndpoints(endpoints)
}

// moveWeights gives all traffic to a standby variant or one of others, unless the split
// can serve. It reports whether anything serves now.
func moveWeights(c *donav1.ConfigSnapshot, others []string) (note string, serves bool) {
	failOver(c)
	serving := servingVariants(c)
	if len(c.Weights) == 0 {
		return "", len(serving) > 0
	}
	if slices.ContainsFunc(c.Weights, func(w *donav1.VariantWeight) bool { return w.Weight > 0 && serving[w.Variant] }) {
		return standbyNote(c), true
	}
	at := slices.IndexFunc(others, func(variant string) bool { return serving[variant] })
	if at < 0 {
		return "", false
	}
	for _, w := range c.Weights {
		w.Weight, w.BasisPoints = 0, 0
	}
	c.Weights = append(c.Weights, &donav1.VariantWeight{Variant: others[at], Weight: 100})
	return fmt.Sprintf("variant %s serves as a last resort because no variant with weight has an eligible endpoint: set the weights or restore the endpoints", others[at]), true
}

func standbyNote(c *donav1.ConfigSnapshot) string {
	for _, w := range c.Weights {
		if w.Weight > 0 && w.Standby {
			return failedOver(w.Variant)
		}
	}
	return ""
}

// stableNote describes a rollout whose stable variant keeps its share on last-resort endpoints.
func stableNote(c *donav1.ConfigSnapshot, r *donav1.LastResort) string {
	if r.Canary == "" || len(c.Weights) < 2 {
		return ""
	}
	stable := c.Weights[1]
	if stable.Weight == 0 || servingVariants(c)[stable.Variant] ||
		!slices.ContainsFunc(r.Endpoints, func(e *donav1.LastResortEndpoint) bool { return e.Endpoint.Variant == stable.Variant }) {
		return ""
	}
	return fmt.Sprintf("stable variant %s has no eligible endpoint; callers try its unhealthy or silent ones as a last resort before the canary", stable.Variant)
}
