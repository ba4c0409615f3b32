package client

import (
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/client/report"
	"github.com/dodona-project/dodona/internal/routing/hash"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// fullSampleRate is how many calls per second a caller samples before it begins to skip some.
const fullSampleRate = 64

// assignment records that the traffic split assigned a request while the hosts want samples. It
// is zero for flags, failover and last resorts, and outside a rollout and its standby time.
type assignment struct {
	client   uint32 // 0 = no unit
	visitor  uint32 // like client, but the same in every draw
	share    uint16 // the canary's, in basis points; 0 = the request is not being compared
	pinned   bool   // the request stayed with the variant of its page instead
	openPage bool   // it would have, if that had been another variant
	use      sampleUse
}

type sampleUse uint8

const (
	notSampled    sampleUse = iota
	forComparison           // of the canary with stable
	forTest                 // of the old version, with a client that has just failed; always selected
	forRepetition           // of a failed read, on the same variant; always selected
	forMonitoring           // while no variants are being compared
	forOtherGate            // like forMonitoring, while a gate without samples evaluates the canary
)

// monitoring is a snapshot's request for samples of the calls that are not being compared.
type monitoring struct {
	key uint64 // a hash of VariantWeight.visitor_key
	use sampleUse
}

func monitoringOf(weights []*donav1.VariantWeight) monitoring {
	if len(weights) == 0 || weights[0].VisitorKey == "" {
		return monitoring{}
	}
	m := monitoring{key: hash.Sum(hash.Offset, weights[0].VisitorKey), use: forMonitoring}
	if slices.ContainsFunc(weights, hasOtherGate) {
		m.use = forOtherGate
	}
	return m
}

func hasOtherGate(w *donav1.VariantWeight) bool {
	hasTraffic := w.Weight > 0 || w.BasisPoints > 0
	return w.UnderAnalysis && w.SampleKey == "" && hasTraffic
}

// assign returns the assignment of a request that had the given chance of reaching the canary.
func (m monitoring) assign(sampleKey uint64, share uint16, unit string) assignment {
	a := assignment{client: keyedHash(sampleKey, unit), visitor: keyedHash(m.key, unit), share: share, use: m.use}
	if share != 0 {
		a.use = forComparison
	}
	return a
}

// keyedHash returns 0 only if the key or the text is missing.
func keyedHash[T string | []byte](key uint64, text T) uint32 {
	if key == 0 || len(text) == 0 {
		return 0
	}
	return max(1, uint32(hash.Mix(hash.Sum(key, text))))
}

// sampler selects calls for the compare gate, regardless of their variant and outcome.
type sampler struct {
	second, calls atomic.Int64
	sawPage       atomic.Bool // the service has returned an HTML page while samples were taken
}

// selects accepts the nth call of a second with probability fullSampleRate/n, so the number
// of samples grows only with the logarithm of the traffic.
func (s *sampler) selects() bool {
	if now := time.Now().Unix(); s.second.Load() != now {
		s.second.Store(now)
		s.calls.Store(0)
	}
	return rand.Int64N(s.calls.Add(1)) < fullSampleRate
}

// sample returns the zero Sample unless the call is selected.
func (p *Call) sample(route string) report.Sample {
	if !p.selected() {
		return report.Sample{}
	}
	return p.assigned.sample(route)
}

func (p *Call) selected() bool {
	switch p.assigned.use {
	case notSampled:
		return false
	case forTest, forRepetition:
		return true
	default:
		return p.service.sampler.selects()
	}
}

func (a assignment) sample(route string) report.Sample {
	return report.Sample{
		Selected: true, Share: a.share, Client: a.client, Visitor: a.visitor,
		Pinned: a.pinned, OpenPage: a.openPage, Test: a.use == forTest, Route: route,
		Repetition: a.use == forRepetition,
	}
}
