package client

import (
	"bytes"
	"slices"
	"sync"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// Settings is what HTTP calls read from a snapshot, apart from routing decisions.
type Settings struct {
	Timeout         time.Duration             // 0 = the service sets none
	HashesAttribute bool                      // the request selects the endpoint, so a cookie must not
	Split           func() *TrafficSplit      // computed on first use
	Rehearsal       *donav1.RehearsalSettings // nil = the service does not rehearse
	Preview         *donav1.PreviewTarget     // nil = no rollout is running
	Watch           *donav1.RouteWatch        // nil = nothing is sampled or inspected
	Weights         []*donav1.VariantWeight
	Connection      *donav1.ConnectionRules // may be nil

	silentCertificates func() [][]byte // computed on first use
}

// TrafficSplit describes which variants can respond to a request.
type TrafficSplit struct {
	Sole     string   // the variant of all new visitors; empty if there are several, or during a rollout
	Weighted []string // the variants with a share of the traffic
	Replaced []string // the variants that serve only pages from before a promotion
	Standby  bool     // open pages may still use another variant
	Several  bool     // more than one variant can serve, or a rollout is about to add one
}

// Settings returns those of the current snapshot, or nil before the first one.
func (s *Service) Settings() *Settings { return s.settings.Load() }

// CookieKey returns the service's signing key, or nil if no snapshot had one.
func (s *Service) CookieKey() []byte {
	if key := s.cookieKey.Load(); key != nil {
		return *key
	}
	return nil
}

// setCookieKey replaces the key, unless the new one is empty.
func (s *Service) setCookieKey(key []byte) {
	if len(key) > 0 && !bytes.Equal(key, s.CookieKey()) {
		s.cookieKey.Store(new(key))
		s.extensions.notify()
	}
}

func newSettings(config *donav1.ConfigSnapshot, p *decide.Program) *Settings {
	return &Settings{
		Timeout:         time.Duration(config.UpstreamTimeoutMs) * time.Millisecond,
		Rehearsal:       config.Rehearsal,
		Preview:         config.Preview,
		Watch:           config.RouteWatch,
		Weights:         config.Weights,
		Connection:      config.Connection,
		HashesAttribute: config.GetPlan().GetHash().GetSource() == donav1.HashPolicy_SOURCE_ATTRIBUTE,
		Split:           sync.OnceValue(func() *TrafficSplit { return splitOf(config, p) }),

		silentCertificates: sync.OnceValue(func() [][]byte { return silentCertificates(config) }),
	}
}

func splitOf(config *donav1.ConfigSnapshot, p *decide.Program) *TrafficSplit {
	weights := map[string]*donav1.VariantWeight{}
	for _, w := range config.Weights {
		weights[w.Variant] = w
	}
	var split TrafficSplit
	var serving []string
	for _, e := range config.Endpoints {
		isIdle := p.Withdrawn(e.Variant) || weights[e.Variant].GetStandby()
		if isIdle && !InRollout(config.Weights, e.Variant) && !slices.Contains(split.Replaced, e.Variant) {
			split.Replaced = append(split.Replaced, e.Variant)
		}
		switch w := weights[e.Variant]; {
		case p.Withdrawn(e.Variant), slices.Contains(serving, e.Variant):
		case len(weights) == 0, w.GetWeight() > 0, w.GetBasisPoints() > 0:
			serving, split.Weighted = append(serving, e.Variant), append(split.Weighted, e.Variant)
		case w.GetStandby():
			split.Standby = true
		default: // a flag selects it
			serving = append(serving, e.Variant)
		}
	}
	analyzing := slices.ContainsFunc(config.Weights, (*donav1.VariantWeight).GetUnderAnalysis)
	if len(serving) == 1 && !analyzing {
		split.Sole = serving[0]
	}
	split.Several = len(serving) > 1 || analyzing // a standby may stay forever, and gets no new visitor
	return &split
}

// InRollout reports whether a variant is the canary or the stable variant of a running rollout.
func InRollout(weights []*donav1.VariantWeight, variant string) bool {
	if len(weights) < 2 || !weights[0].UnderAnalysis {
		return false
	}
	return variant == weights[0].Variant || variant == weights[1].Variant
}
