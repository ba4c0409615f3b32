// Package bakes interprets the bake setting, and applies a running bake to a service's routing.
// Package variants starts and ends bakes.
package bakes

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/comparison"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Obstacle names what a rollout's settings lack for a bake. It is empty if they allow one.
func Obstacle(spec *donav1.StartRolloutRequest) string {
	switch {
	case !spec.GetRehearse():
		return "rehearse"
	case !comparison.Selected(spec):
		return "gate: compare"
	case !spec.GetAuto() && spec.StandbySeconds == nil:
		return "auto or standby"
	}
	return ""
}

// NoOldVersion explains why a rolling update cannot bake.
const NoOldVersion = "cannot be used with a rolling update, which does not keep the old version running: remove it from the rollout settings"

// Seconds returns the bake time of a service's automatic rollouts. The template's own value takes
// precedence over that of the endpoints.
func Seconds(template *donav1.StartRolloutRequest, history *statev1.VariantHistory) uint32 {
	switch {
	case Obstacle(template) != "":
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

// Settings returns what proxies require for second opinions, or nil if they must not get any.
func Settings(b *statev1.Bake) *donav1.BakeSettings {
	if Migrated(b) || b.GetForced() || b.GetOwnGate() {
		return nil
	}
	return b.GetSettings()
}

// SameRouting reports whether two states of a bake give the same snapshot.
func SameRouting(a, b *statev1.Bake) bool {
	return proto.Equal(a.GetSettings(), b.GetSettings())
}

// Route adapts the stored weights of a service with the bake setting for its snapshot. b is nil
// while no variant bakes.
func Route(service string, stored *statev1.Weights, b *statev1.Bake) {
	if len(stored.Weights) == 0 {
		return
	}
	inRollout := stored.Weights[0].UnderAnalysis
	if b != nil {
		stored.Weights = withFallback(stored.Weights, b)
	}
	if !inRollout { // the host learns the usual pages from samples
		stored.Weights[0].VisitorKey = cmp.Or(b.GetRolloutId(), stored.RolloutId, service)
	}
}

func withFallback(weights []*donav1.VariantWeight, b *statev1.Bake) []*donav1.VariantWeight {
	fallback := b.GetSettings().GetFallback()
	if !slices.ContainsFunc(weights, func(w *donav1.VariantWeight) bool { return w.Variant == fallback }) {
		weights = append(weights, &donav1.VariantWeight{Variant: fallback, Standby: true})
	}
	for _, w := range weights {
		if Migrated(b) && (w.Variant == fallback || w.Variant == b.Replaced) {
			w.Standby = false
		}
	}
	return weights
}
