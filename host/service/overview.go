package service

import (
	"cmp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Overview returns a service's counts, weights and recent quarantines without building
// its snapshot. After an error the summary is incomplete, but not nil.
func (p *Plane) Overview(tx store.ReadTx, service string) (*donav1.ServiceSummary, error) {
	var head statev1.ServiceHead
	_, headErr := stored.Load(tx, headKey(service), &head)
	weights, _, err := p.Weights(tx, service)
	s := &donav1.ServiceSummary{Service: service}
	if err := cmp.Or(headErr, err); err != nil {
		return s, err
	}
	s.Endpoints, s.Flags, s.Weights = head.Endpoints, head.Flags, weights.Weights
	for _, cell := range head.Cells {
		s.ServingEndpoints += cell.Live
	}
	var trafficErr, segmentsErr error
	if s.Flags > 0 {
		s.Segments, segmentsErr = flags.CountSegments(tx, service)
	}
	s.RecentQuarantines, err = p.recentQuarantines(tx, service)
	if len(s.Weights) > 0 {
		s.Traffic, trafficErr = p.Traffic(tx, service)
	}
	return s, cmp.Or(err, trafficErr, segmentsErr)
}

// recentQuarantines omits old quarantines, because they never expire.
func (p *Plane) recentQuarantines(tx store.ReadTx, service string) ([]*donav1.RecentQuarantine, error) {
	const maxAge, maxCount = 24 * time.Hour, 3
	quarantine, err := p.Quarantined(tx, service)
	if err != nil {
		return nil, err
	}
	var recent []*donav1.RecentQuarantine
	for _, v := range quarantine.Variants {
		if tx.Now().Sub(time.UnixMilli(v.SinceMs)) < maxAge {
			recent = append(recent, &donav1.RecentQuarantine{Variant: v.Variant, RolloutId: v.RolloutId, Reason: v.Reason, SinceUnixMs: v.SinceMs})
		}
	}
	slices.SortStableFunc(recent, func(a, b *donav1.RecentQuarantine) int { return cmp.Compare(b.SinceUnixMs, a.SinceUnixMs) })
	return recent[:min(len(recent), maxCount)], nil
}
