package rollout

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file records and reads the traffic after a promotion.

// loadPromoted returns a rollout's traffic after its promotion, extended by all but the newest delay
// seconds, or nil. continues means that the old version is still kept.
func (c *Controller) loadPromoted(tx store.ReadTx, service, id string, delay int64) (_ *callcounts.Promoted, continues bool, _ error) {
	traffic, err := callcounts.LoadPromoted(tx, service, id)
	if err != nil || traffic == nil {
		return nil, false, err
	}
	recorded, err := c.variants.RecordedPromotion(tx, service)
	continues = recorded == id
	if err == nil && (continues || traffic.HasEnd()) {
		err = traffic.Extend(tx, c.o.WallClock(), delay)
	}
	return traffic, continues, err
}

// describePromoted returns nil unless the rollout was promoted, and its old version was kept. A corrupt
// record must not hide the rest of the rollout.
func (c *Controller) describePromoted(tx store.ReadTx, service string, r *statev1.Rollout) (*donav1.TrafficAfterPromotion, error) {
	id, idErr := promotionBehind(tx, service, r)
	traffic, continues, err := c.loadPromoted(tx, service, id, displayDelay)
	switch err := cmp.Or(idErr, err); {
	case errors.Is(err, store.ErrDamaged):
		return nil, nil
	case err != nil, traffic == nil:
		return nil, err
	}
	return traffic.Describe(tx, c.o.WallClock(), continues)
}

// promotionBehind returns r's own ID, unless r only records the rollback of an earlier promotion, as
// asPromoted does if another rollout has started since.
func promotionBehind(tx store.ReadTx, service string, r *statev1.Rollout) (string, error) {
	onlyRollsBack := r.StepStartedMs == 0 && r.WithdrawnShare == units.FullShare
	own, err := callcounts.LoadPromoted(tx, service, r.Id)
	if err != nil || own != nil || !onlyRollsBack {
		return r.Id, err
	}
	earlier, err := tx.Scan(historyIndex(service), 0, uint64(r.CreatedMs), 0)
	for _, e := range slices.Backward(earlier) {
		traffic, err := callcounts.LoadPromoted(tx, service, e.Member)
		if err != nil || traffic != nil && traffic.Variant() == r.Spec.GetCanaryVariant() {
			return e.Member, err
		}
	}
	return r.Id, err
}

// samplePromoted is sample for the traffic after a promotion.
func (c *Controller) samplePromoted(ctx context.Context, service string) error {
	var traffic *callcounts.Promoted
	err := c.o.Store.View(ctx, func(tx store.ReadTx) error {
		var latest statev1.Rollout // the recovery from its rollback is recorded too
		latestErr := records.LoadOptional(tx, records.Key(service), &latest)
		recorded, err := c.variants.RecordedPromotion(tx, service)
		if err := cmp.Or(latestErr, err); err != nil {
			return err
		}
		traffic, _, err = c.loadPromoted(tx, service, cmp.Or(recorded, latest.Id), storeDelay)
		return err
	})
	if err != nil || traffic == nil || !traffic.HasNewCalls() {
		return err
	}
	return c.o.Store.Update(ctx, store.Soft, traffic.SaveSeries)
}

// endRecovery stops the recording that follows a rollback, because another rollout begins.
func (c *Controller) endRecovery(tx store.Tx, service, id string) error {
	traffic, err := callcounts.LoadPromoted(tx, service, id)
	if err != nil || traffic == nil || !traffic.HasEnd() {
		return err
	}
	return traffic.End(tx, c.o.WallClock(), false)
}
