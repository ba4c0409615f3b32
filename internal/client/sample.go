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

// Assignment records that the traffic split assigned a request while the hosts want samples. It
// is zero for flags, failover and last resorts, and outside a rollout and its standby time.
type Assignment struct {
	Client   uint32 // 0 = no unit
	Visitor  uint32 // like Client, but the same in every draw
	Share    uint16 // the canary's, in basis points; 0 = the request is not being compared
	Pinned   bool   // the request stayed with the variant of its page instead
	OpenPage bool   // it would have, if that had been another variant
	Use      SampleUse
}

// SampleUse is what the hosts do with the sample of a call.
type SampleUse uint8

const (
	NotSampled    SampleUse = iota
	ForComparison           // of the canary with stable
	ForTest                 // of the old version, with a client that has just failed; always selected
	ForRepetition           // of a failed read, on the same variant; always selected
	ForMonitoring           // while no variants are being compared
	ForOtherGate            // like ForMonitoring, while a gate without samples evaluates the canary
)

// monitoring is a snapshot's request for samples of the calls that are not being compared.
type monitoring struct {
	key uint64 // a hash of VariantWeight.visitor_key
	use SampleUse
}

func monitoringOf(weights []*donav1.VariantWeight) monitoring {
	if len(weights) == 0 || weights[0].VisitorKey == "" {
		return monitoring{}
	}
	m := monitoring{key: hash.Sum(hash.Offset, weights[0].VisitorKey), use: ForMonitoring}
	if slices.ContainsFunc(weights, hasOtherGate) {
		m.use = ForOtherGate
	}
	return m
}

func hasOtherGate(w *donav1.VariantWeight) bool {
	hasTraffic := w.Weight > 0 || w.BasisPoints > 0
	return w.UnderAnalysis && w.SampleKey == "" && hasTraffic
}

// assign returns the assignment of a request that had the given chance of reaching the canary.
func (m monitoring) assign(sampleKey uint64, share uint16, unit string) Assignment {
	a := Assignment{Client: KeyedHash(sampleKey, unit), Visitor: KeyedHash(m.key, unit), Share: share, Use: m.use}
	if share != 0 {
		a.Use = ForComparison
	}
	return a
}

// VisitorKey returns the key of Assignment.Visitor, or 0 while the hosts want no samples. The
// service must have a snapshot.
func (s *Service) VisitorKey() uint64 { return s.current.Load().monitoring.key }

// SelectsSample decides for one call what [Call.Sample] otherwise would when the call ends.
func (s *Service) SelectsSample() bool { return s.sampler.Selects() }

// KeyedHash returns 0 only if the key or the text is missing.
func KeyedHash[T string | []byte](key uint64, text T) uint32 {
	if key == 0 || len(text) == 0 {
		return 0
	}
	return max(1, uint32(hash.Mix(hash.Sum(key, text))))
}

// Sampler selects calls for the compare gate, regardless of their variant and outcome.
type Sampler struct {
	second, calls atomic.Int64
}

// Selects accepts the nth call of a second with probability fullSampleRate/n, so the number
// of samples grows only with the logarithm of the traffic.
func (s *Sampler) Selects() bool {
	if now := time.Now().Unix(); s.second.Load() != now {
		s.second.Store(now)
		s.calls.Store(0)
	}
	return rand.Int64N(s.calls.Add(1)) < fullSampleRate
}

// Sample returns the zero Sample unless the call is selected.
func (p *Call) Sample(route string) report.Sample {
	if !p.selected() {
		return report.Sample{}
	}
	return p.Assigned.Sample(route)
}

func (p *Call) selected() bool {
	switch p.Assigned.Use {
	case NotSampled:
		return false
	case ForTest, ForRepetition:
		return true
	default:
		return p.service.sampler.Selects()
	}
}

// Sample returns a selected sample.
func (a Assignment) Sample(route string) report.Sample {
	return report.Sample{
		Selected: true, Share: a.Share, Client: a.Client, Visitor: a.Visitor,
		Pinned: a.Pinned, OpenPage: a.OpenPage, Test: a.Use == ForTest, Route: route,
		Repetition: a.Use == ForRepetition,
	}
}
