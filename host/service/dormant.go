package service

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// listedQuarantines is how many of the newest quarantines a snapshot always lists.
const listedQuarantines = 64

func oldQuarantines(q *statev1.Quarantine) []*statev1.QuarantinedVariant {
	byAge := slices.SortedStableFunc(slices.Values(q.Variants), func(a, b *statev1.QuarantinedVariant) int { return cmp.Compare(a.SinceMs, b.SinceMs) })
	return byAge[:max(0, len(byAge)-listedQuarantines)]
}

// omitOldQuarantines removes older quarantines from a snapshot while their variants have no
// endpoint. One is listed again in the same version that lists a returning endpoint.
func (p *Plane) omitOldQuarantines(tx store.ReadTx, s *Snapshot, silent []*statev1.SilentEndpoint) error {
	c := s.Config
	if len(c.QuarantinedVariants) <= listedQuarantines {
		return nil
	}
	q, err := p.Quarantined(tx, c.Service)
	omit := map[string]bool{}
	for _, v := range oldQuarantines(q) {
		omit[v.Variant] = true
	}
	for _, e := range s.stored {
		delete(omit, e.message.Variant)
	}
	for _, e := range silent {
		delete(omit, e.Endpoint.GetVariant())
	}
	c.QuarantinedVariants = slices.DeleteFunc(c.QuarantinedVariants, func(variant string) bool { return omit[variant] })
	return err
}

// dormantVariants lists the quarantined variants that have had no endpoint for emptyCellTTL,
// and those that the snapshot omits.
func (p *Plane) dormantVariants(tx store.ReadTx, s *Snapshot) (dormant []string, err error) {
	var head statev1.ServiceHead
	_, headErr := stored.LoadDerived(tx, headKey(s.Config.Service), &head)
	q, err := p.Quarantined(tx, s.Config.Service)
	cutoff, recent := tx.Now().Add(-emptyCellTTL).UnixMilli(), map[string]bool{}
	for _, e := range s.stored {
		recent[e.message.Variant] = true
	}
	for _, c := range head.Cells {
		recent[c.Variant] = recent[c.Variant] || c.EmptySinceMs > cutoff
	}
	for _, v := range q.Variants {
		if v.SinceMs <= cutoff && !recent[v.Variant] || !slices.Contains(s.Config.QuarantinedVariants, v.Variant) {
			dormant = append(dormant, v.Variant)
		}
	}
	return dormant, cmp.Or(headErr, err)
}
