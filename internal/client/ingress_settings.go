package client

import (
	"slices"
	"sync"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// ingressSettings is what an Ingress reads from a snapshot, apart from routing decisions.
type ingressSettings struct {
	timeout         time.Duration             // 0 = the service sets none
	hashesAttribute bool                      // the request selects the endpoint, so a cookie must not
	split           func() *trafficSplit      // computed on first use
	rehearsal       *donav1.RehearsalSettings // nil = the service does not rehearse
	preview         *donav1.PreviewTarget     // nil = no rollout is running
	watch           *donav1.RouteWatch        // nil = nothing is sampled or inspected
	weights         []*donav1.VariantWeight
}

// trafficSplit describes which variants can respond to a request.
type trafficSplit struct {
	sole     string   // the variant of all new visitors; empty if there are several, or during a rollout
	weighted []string // the variants with a share of the traffic
	replaced []string // the variants that serve only pages from before a promotion
	standby  bool     // open pages may still use another variant
	several  bool     // more than one variant can serve, or a rollout is about to add one
}

func newIngressSettings(config *donav1.ConfigSnapshot, p *decide.Program) *ingressSettings {
	return &ingressSettings{
		timeout:         time.Duration(config.UpstreamTimeoutMs) * time.Millisecond,
		rehearsal:       config.Rehearsal,
		preview:         config.Preview,
		watch:           config.RouteWatch,
		weights:         config.Weights,
		hashesAttribute: config.GetPlan().GetHash().GetSource() == donav1.HashPolicy_SOURCE_ATTRIBUTE,
		split:           sync.OnceValue(func() *trafficSplit { return splitOf(config, p) }),
	}
}

func splitOf(config *donav1.ConfigSnapshot, p *decide.Program) *trafficSplit {
	weights := map[string]*donav1.VariantWeight{}
	for _, w := range config.Weights {
		weights[w.Variant] = w
	}
	var split trafficSplit
	var serving []string
	for _, e := range config.Endpoints {
		isIdle := p.Withdrawn(e.Variant) || weights[e.Variant].GetStandby()
		if isIdle && !inRollout(config.Weights, e.Variant) && !slices.Contains(split.replaced, e.Variant) {
			split.replaced = append(split.replaced, e.Variant)
		}
		switch w := weights[e.Variant]; {
		case p.Withdrawn(e.Variant), slices.Contains(serving, e.Variant):
		case len(weights) == 0, w.GetWeight() > 0, w.GetBasisPoints() > 0:
			serving, split.weighted = append(serving, e.Variant), append(split.weighted, e.Variant)
		case w.GetStandby():
			split.standby = true
		default: // a flag selects it
			serving = append(serving, e.Variant)
		}
	}
	analyzing := slices.ContainsFunc(config.Weights, (*donav1.VariantWeight).GetUnderAnalysis)
	if len(serving) == 1 && !analyzing {
		split.sole = serving[0]
	}
	split.several = len(serving) > 1 || analyzing // a standby may stay forever, and gets no new visitor
	return &split
}

// inRollout reports whether a variant is the canary or the stable variant of a running rollout.
func inRollout(weights []*donav1.VariantWeight, variant string) bool {
	if len(weights) < 2 || !weights[0].UnderAnalysis {
		return false
	}
	return variant == weights[0].Variant || variant == weights[1].Variant
}
