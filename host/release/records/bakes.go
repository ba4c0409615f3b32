package records

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file interprets the bake setting, and applies a running bake and the barred variants to a
// service's routing. Package variants starts and ends bakes, and bars variants.

// BakeObstacle names what a rollout's settings lack for a bake. It is empty if they allow one.
func BakeObstacle(spec *donav1.StartRolloutRequest) string {
	switch {
	case !spec.GetRehearse():
		return "rehearse"
	case !comparegate.Selected(spec):
		return "the compare gate"
	case !spec.GetAuto() && spec.StandbySeconds == nil:
		return "auto or standby"
	}
	return ""
}

// NoOldVersion explains why a rolling update cannot bake.
const NoOldVersion = "cannot be used with a rolling update, which keeps no standby: remove it from the rollout settings"

// BakeSeconds returns the bake time of a service's automatic rollouts. The template's own value takes
// precedence over that of the endpoints.
func BakeSeconds(template *donav1.StartRolloutRequest, history *statev1.VariantHistory) uint32 {
	switch {
	case BakeObstacle(template) != "":
		return 0
	case template.BakeSeconds != nil:
		return template.GetBakeSeconds()
	}
	return history.GetRegisteredBakeSeconds()
}

// Migrated reports whether the fallback must get no requests, because it may not suit the data.
func Migrated(b *statev1.Bake) bool {
	return slices.Contains(b.GetSettings().GetAccepted(), comparison.Migration)
}

// The reasons for VariantRecord.barred.
const (
	AfterMigration     = "a migration was accepted"
	AfterSkippedChecks = "the checks were skipped"
)

// WhyBarred returns why a replaced variant must get no request, or "". The bake is consulted
// because earlier releases stored the cause only there.
func WhyBarred(h *statev1.VariantHistory, variant string) string {
	for _, v := range h.GetVariants() {
		if v.Variant == variant && v.Barred != "" {
			return v.Barred
		}
	}
	b := h.GetBake()
	isEarlier := variant == b.GetReplaced() || variant == b.GetSettings().GetFallback()
	switch {
	case !isEarlier, variant == b.GetSettings().GetVariant():
		return ""
	case Migrated(b):
		return AfterMigration
	case b.GetForced():
		return AfterSkippedChecks
	}
	return ""
}

// WithdrawBarred lists the barred variants at 0% without standby, which keeps all requests from them. It
// adds none that has retired, or that is neither retiring nor present.
func WithdrawBarred(stored *statev1.Weights, h *statev1.VariantHistory, present []string) {
	for _, v := range h.GetVariants() {
		mayRun := v.Stage == statev1.VariantRecord_STAGE_RETIRING || slices.Contains(present, v.Variant)
		mayServe := mayRun && v.Stage != statev1.VariantRecord_STAGE_RETIRED
		if v.Barred != "" && mayServe && !lists(stored.Weights, v.Variant) {
			stored.Weights = append(stored.Weights, &donav1.VariantWeight{Variant: v.Variant})
		}
	}
	for _, w := range stored.Weights {
		w.Standby = w.Standby && WhyBarred(h, w.Variant) == ""
	}
}

// BakeSettings returns what proxies require for second opinions, or nil if they must not get any.
func BakeSettings(b *statev1.Bake) *donav1.BakeSettings {
	if Migrated(b) || b.GetForced() || b.GetOwnGate() {
		return nil
	}
	return b.GetSettings()
}

// SameBakeRouting reports whether two states of a bake give the same snapshot.
func SameBakeRouting(a, b *statev1.Bake) bool {
	return proto.Equal(a.GetSettings(), b.GetSettings())
}

// RouteBake adapts the stored weights of a service with the bake setting for its snapshot. b is nil
// while no variant bakes.
func RouteBake(service string, stored *statev1.Weights, b *statev1.Bake) {
	if len(stored.Weights) == 0 {
		return
	}
	inRollout := stored.Weights[0].UnderAnalysis
	if fallback := b.GetSettings().GetFallback(); b != nil && !lists(stored.Weights, fallback) {
		stored.Weights = append(stored.Weights, &donav1.VariantWeight{Variant: fallback, Standby: true})
	}
	if !inRollout { // the host learns the usual pages from samples
		stored.Weights[0].VisitorKey = cmp.Or(b.GetRolloutId(), stored.RolloutId, service)
	}
}

func lists(weights []*donav1.VariantWeight, variant string) bool {
	return slices.ContainsFunc(weights, func(w *donav1.VariantWeight) bool { return w.Variant == variant })
}
