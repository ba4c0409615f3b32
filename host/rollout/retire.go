package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// standbyClockKey holds the time of the last tick with a running standby timer. It is a
// record of its own so that the history is not rewritten every second.
func standbyClockKey(service string) string { return "svc/" + service + "/standby" }

// retireDue advances the standby timers, and retires the variants whose time is up. A timer
// stops while its variant is required and while no host is running.
func (c *Controller) retireDue(tx store.Tx, l *lineup, durability store.Durability) error {
	var last timestamppb.Timestamp
	if err := loadOptional(tx, standbyClockKey(l.service), &last); err != nil {
		return err
	}
	now, running := toMS(tx.Now()), false
	counted := min(now, toMS(last.AsTime().Add(maxTick)))
	for _, v := range l.Variants {
		if v.Stage != retiring {
			continue
		}
		left := v.StandbyMs
		if v.RetireMs != 0 {
			left = min(left, max(0, v.RetireMs-counted))
		}
		blocker, err := c.stillRequired(tx, l, v, left == 0)
		if err != nil {
			return err
		}
		switch v.Blocker = line(blocker); {
		case blocker != "":
			v.StandbyMs, v.RetireMs = left, 0
		case left > 0:
			v.RetireMs, running = now+left, true
		case durability != store.Hard:
			return errTransition
		default:
			if err := c.retire(tx, l, v); err != nil {
				return err
			}
		}
	}
	if !running {
		return nil
	}
	return store.Save(tx, standbyClockKey(l.service), timestamppb.New(fromMS(now)))
}

// stillRequired explains why a variant must keep running; empty if it may stop. Flags, which
// are costly to read, matter only once it is due.
func (c *Controller) stillRequired(tx store.ReadTx, l *lineup, v *statev1.VariantRecord, due bool) (string, error) {
	if l.mayBeReinstated(v.Variant) || l.rollingOut() && l.rollout.GetFallbackVariant() == v.Variant {
		return "it takes over if the stable variant cannot serve", nil
	}
	if len(l.serving) == 0 {
		return "no variant has weight", nil
	}
	if due && l.weights.Proportional && l.onStandby(v.Variant) && l.eligible[v.Variant] > 0 {
		return "the rolling update has not replaced all of its endpoints", nil
	}
	uncovered, err := c.variants.EligibleRegions(tx, l.service, v.Variant)
	have := 0
	for _, variant := range l.serving {
		if l.eligible[variant] == 0 {
			return variant + " has no eligible endpoint", err
		}
		regions, regionsErr := c.variants.EligibleRegions(tx, l.service, variant)
		uncovered = slices.DeleteFunc(uncovered, func(region string) bool { return slices.Contains(regions, region) })
		have, err = have+l.eligible[variant], cmp.Or(err, regionsErr)
	}
	switch need := (l.eligible[v.Variant]*int(v.MinCapacityPercent) + 99) / 100; {
	case have < need:
		return fmt.Sprintf("its successor has %d of the %d endpoints required to replace it", have, need), err
	case need > 0 && len(uncovered) > 0:
		return "only it has endpoints in " + strings.Join(uncovered, ", "), err
	case err != nil || !due:
		return "", err
	}
	flags, err := c.variants.FlagsRoutingTo(tx, l.service, v.Variant)
	if len(flags) > 0 {
		return "flags route to it: " + strings.Join(flags, ", "), err
	}
	return "", err
}

func (c *Controller) retire(tx store.Tx, l *lineup, v *statev1.VariantRecord) error {
	v.Stage, v.StandbyMs, v.RetireMs = retired, 0, 0
	for _, w := range l.weights.GetWeights() {
		w.Standby = w.Standby && w.Variant != v.Variant
	}
	if err := c.o.Service.PutWeights(tx, l.service, l.weights.GetWeights(), l.weights.GetRolloutId()); err != nil {
		return err
	}
	return c.o.Audit.Append(tx, l.service, audit.Entry{Kind: "variant.retire", Actor: "host:" + c.o.HostID,
		Detail: map[string]string{"variant": v.Variant, "reason": v.Reason}})
}
