package service

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/release/lifecycle"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// keptVariants limits a service's variant history, except for variants that are in use.
	keptVariants         = 256
	pendingVariantsIndex = "variants/pending"
)

func variantsKey(service string) string { return "svc/" + service + "/variants" }

// VariantHistory returns what is recorded about a service's variants. A corrupt record is
// replaced by the variants that are present, so that none of them counts as new.
func (p *Plane) VariantHistory(tx store.ReadTx, service string) (*statev1.VariantHistory, error) {
	history := &statev1.VariantHistory{}
	_, corrupt, err := stored.LoadOld(tx, variantsKey(service), history)
	if err == nil && corrupt {
		err = p.addPresentVariants(tx, service, history)
	}
	return history, err
}

// PutVariantHistory saves a history if it has changed, and drops its oldest unused variants
// beyond the limit.
func (p *Plane) PutVariantHistory(tx store.Tx, service string, history *statev1.VariantHistory) error {
	if excess := len(history.Variants) - keptVariants; excess > 0 {
		used, variantsErr := p.Variants(tx, service)
		weights, _, err := p.Weights(tx, service)
		if err := cmp.Or(variantsErr, err); err != nil {
			return err
		}
		used = append(used, history.Variants[len(history.Variants)-1].Variant)
		for _, w := range weights.Weights {
			used = append(used, w.Variant)
		}
		history.Variants = slices.DeleteFunc(history.Variants, func(v *statev1.VariantRecord) bool {
			drop := excess > 0 && !slices.Contains(used, v.Variant)
			if drop {
				excess--
			}
			return drop
		})
	}
	pending := slices.ContainsFunc(history.Variants, func(v *statev1.VariantRecord) bool {
		return v.Stage == statev1.VariantRecord_STAGE_WAITING || v.Stage == statev1.VariantRecord_STAGE_RETIRING
	})
	pending = pending || history.Suspicions != nil || history.PromotionWatch != nil
	var old statev1.VariantHistory
	_, err := stored.LoadDerived(tx, variantsKey(service), &old)
	if err == nil && !pending {
		err = tx.IndexDelete(pendingVariantsIndex, service)
	}
	if err != nil || proto.Equal(&old, history) {
		return err
	}
	if pending {
		if err := tx.IndexPut(pendingVariantsIndex, service, 0); err != nil {
			return err
		}
	}
	if err := store.Save(tx, variantsKey(service), history); err != nil || sameRouting(&old, history) {
		return err
	}
	return p.touch(tx, service, change{urgent: true})
}

// sameRouting reports whether two histories give a snapshot the same last resort, split and settings.
func sameRouting(a, b *statev1.VariantHistory) bool {
	sameProxies := func(a, b *donav1.SyncVariantsRequest) bool { return a.JoinedProxies == b.JoinedProxies }
	sameVariants := slices.Equal(retiredVariants(a), retiredVariants(b)) && maps.EqualFunc(a.Updates, b.Updates, sameProxies)
	sameVariants = sameVariants && slices.Equal(trustedVariants(a), trustedVariants(b))
	sameVariants = sameVariants && slices.Equal(unorderedVariants(a), unorderedVariants(b))
	sameTests := proto.Equal(a.Suspicions.GetWatch(), b.Suspicions.GetWatch())
	sameSettings := records.SameBakeRouting(a.Bake, b.Bake) && a.RegisteredInspect == b.RegisteredInspect
	return sameVariants && sameTests && sameSettings
}

// PendingVariants lists the services with a variant that awaits its rollout or retirement, or whose
// routes or checks are being evaluated.
func (p *Plane) PendingVariants(tx store.ReadTx) (services []string, err error) {
	return indexMembers(tx, pendingVariantsIndex)
}

func retiredVariants(history *statev1.VariantHistory) (variants []string) {
	for _, v := range history.Variants {
		if v.Stage == statev1.VariantRecord_STAGE_RETIRED {
			variants = append(variants, v.Variant)
		}
	}
	return variants
}

// trustedVariants lists those that may be a last resort while the variants with weight are registered:
// they have had all traffic, or belong to a rolling update. The store has lost the record of a reconnected
// one, which may have replaced the variants of an old backup long ago.
func trustedVariants(history *statev1.VariantHistory) (variants []string) {
	for _, v := range history.Variants {
		if v.Outcome == donav1.VariantStatus_OUTCOME_PROMOTED || v.Rolling || v.Reconnected {
			variants = append(variants, v.Variant)
		}
	}
	return variants
}

// unorderedVariants lists those that may have had all traffic before the store was restored.
func unorderedVariants(history *statev1.VariantHistory) (variants []string) {
	for _, v := range history.Variants {
		if v.Unordered {
			variants = append(variants, v.Variant)
		}
	}
	return variants
}

// addVariant leaves a known variant unchanged.
func addVariant(history *statev1.VariantHistory, record *statev1.VariantRecord) {
	if !slices.ContainsFunc(history.Variants, func(v *statev1.VariantRecord) bool { return v.Variant == record.Variant }) {
		history.Variants = append(history.Variants, record)
	}
}

// addPresentVariants adds the variants that have a weight or an endpoint, or recently had an
// endpoint, so that they are neither rolled out nor retired automatically.
func (p *Plane) addPresentVariants(tx store.ReadTx, service string, history *statev1.VariantHistory) error {
	var head statev1.ServiceHead
	var weights statev1.Weights
	_, headErr := stored.LoadDerived(tx, headKey(service), &head)
	_, weightsErr := stored.LoadDerived(tx, weightsKey(service), &weights)
	endpoints, err := p.endpointStates(tx, service)
	for _, c := range head.Cells {
		addVariant(history, &statev1.VariantRecord{Variant: c.Variant})
	}
	for _, e := range endpoints {
		addVariant(history, &statev1.VariantRecord{Variant: e.message.Endpoint.Variant})
		history.Worker = history.Worker || e.message.Endpoint.Worker
	}
	for _, w := range weights.Weights {
		addVariant(history, &statev1.VariantRecord{Variant: w.Variant})
	}
	return cmp.Or(headErr, weightsErr, err)
}

// noteVariant queues the variant of a new endpoint for an automatic rollout, unless it was
// seen before. This happens at registration because a crashed endpoint is gone immediately.
func (p *Plane) noteVariant(tx store.Tx, service string, e *statev1.EndpointState, reconnected bool) error {
	if e.Draining && !e.Failed && !starting(e) {
		return nil // it is shutting down
	}
	if auto, err := automatic(tx, service); err != nil || !auto {
		return err
	}
	history, err := p.VariantHistory(tx, service)
	if err != nil {
		return err
	}
	addVariant(history, &statev1.VariantRecord{Variant: e.Endpoint.Variant, Stage: statev1.VariantRecord_STAGE_WAITING, SeenMs: e.RegisteredMs, Reconnected: reconnected})
	return p.PutVariantHistory(tx, service, history)
}

// AddVariantStatus adds the dormant variants and the images to a status, and warns about
// variants that are held, or whose rollout or retirement is blocked.
func (p *Plane) AddVariantStatus(tx store.ReadTx, s *Snapshot, reply *donav1.StatusReply) error {
	history, historyErr := p.VariantHistory(tx, s.Config.Service)
	reply.VariantImages = map[string]string{}
	for _, v := range history.Variants {
		if v.Image != "" && slices.ContainsFunc(s.Config.Weights, func(w *donav1.VariantWeight) bool { return w.Variant == v.Variant }) {
			reply.VariantImages[v.Variant] = v.Image
		}
		if v.Blocker == "" || v.Blocker == lifecycle.AwaitsVisitors || v.Blocker == lifecycle.AwaitsChecks {
			continue
		}
		action := "rollout"
		if v.Stage == statev1.VariantRecord_STAGE_RETIRING {
			action = "retirement"
		}
		warning := fmt.Sprintf("the %s of %s is waiting: %s", action, v.Variant, v.Blocker)
		reply.Warnings = append(reply.Warnings, warning)
		// A release's incident is what delays a retirement, so its summary stands for that too.
		if summary := reply.Rollout.GetSummary(); v.Stage == statev1.VariantRecord_STAGE_RETIRING && len(summary.GetDetails()) > 0 {
			summary.Details = append(summary.Details, warning)
		}
	}
	for _, e := range s.stored {
		if e.starting {
			reply.StartingEndpoints = append(reply.StartingEndpoints, e.message)
		}
	}
	warnings, bakeErr := bakeWarnings(tx, s.Config.Service, history)
	held, holdErr := p.holdWarnings(tx, s.Config, history, reply)
	reply.Warnings = slices.Concat(reply.Warnings, warnings, held)
	var err error
	reply.DormantVariants, err = p.dormantVariants(tx, s)
	return cmp.Or(historyErr, bakeErr, holdErr, err)
}
