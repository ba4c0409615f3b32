package service

import (
	"errors"
	"maps"
	"slices"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/store"
)

// unfinishedCounter is a CallCounter that also accounts for calls without an outcome.
type unfinishedCounter interface {
	ReportAbandoned(tx store.Tx, service string, calls []*donav1.CallOutcome, wall time.Time) error
	ReportOpen(tx store.Tx, service, reporter string, calls []*donav1.OpenCalls) error
}

// unfinished counts the abandoned and open calls of a batch.
func (t *taking) unfinished(counter unfinishedCounter, b *donav1.StatsBatch) error {
	err := perService(t, b.Abandoned, t.callHolds, func(service string, calls []*donav1.CallOutcome) error {
		return counter.ReportAbandoned(t.tx, service, calls, t.wall)
	})
	if err != nil {
		return err
	}
	valid := func(_ *statev1.ServiceHead, c *donav1.OpenCalls) bool {
		return limits.OptionalName(c.Variant) == nil && uint64(c.Count) <= limits.CountPerItem
	}
	return perService(t, b.Open, valid, func(service string, calls []*donav1.OpenCalls) error {
		return counter.ReportOpen(t.tx, service, t.by.Name(b.ReporterId), calls)
	})
}

// perService drops invalid items and passes the rest to count, one service at a
// time. A corrupt record drops only the items of its own service.
func perService[T interface{ GetService() string }](t *taking, items []T, valid func(*statev1.ServiceHead, T) bool, count func(string, []T) error) error {
	byService := map[string][]T{}
	for _, item := range items {
		head, err := t.head(item.GetService())
		if err != nil {
			return err
		}
		if head == nil || !valid(head, item) {
			t.dropped++
			continue
		}
		byService[item.GetService()] = append(byService[item.GetService()], item)
	}
	for _, service := range slices.Sorted(maps.Keys(byService)) {
		switch err := count(service, byService[service]); {
		case errors.Is(err, store.ErrDamaged):
			t.dropped += uint32(len(byService[service]))
		case err != nil:
			return err
		}
	}
	return nil
}
