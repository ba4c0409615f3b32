//go:build linux

package soak

import (
	"errors"
	"fmt"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// This file has the changes that a rollback and a kill switch take back.

const (
	startRollout = "rollout start stock --stable v1 --canary v2 --gate sequential --steps 50,100 --step 1h"
	rollBack     = "rollout rollback stock"

	// The SDK clients evaluate featureFlag, and pass it to the servers as a query parameter.
	featureFlag   = "beta"
	enableFeature = "flag set stock " + featureFlag + " --type bool --default false --value true --percent 100 --disabled=false"
	killFeature   = "flag set stock " + featureFlag + " --disabled"
)

// release opens stock to every caller, and gives them its canary and its feature.
func (g *rulesGenerator) release() (changes []change) {
	stock := g.rules.services["stock"]
	if stock.consumers != nil {
		stock.consumers, stock.consumerRegions = nil, nil
		changes = append(changes, g.apply("sharing", "share clear stock", func(r *rules) { r.services["stock"] = stock }))
	}
	stock.exception, stock.residency = true, nil
	return append(changes,
		g.apply("residency", "policy set stock --clear-residency --cross-boundary=true", func(r *rules) { r.services["stock"] = stock }),
		g.apply("rollout", startRollout, func(r *rules) { r.rollingOut = true }),
		g.apply("feature", enableFeature, func(r *rules) { r.feature = true }))
}

func (g *rulesGenerator) withdraw() []change {
	return []change{
		g.apply("rollback", rollBack, func(r *rules) { r.rollingOut = false }),
		g.apply("kill-switch", killFeature, func(r *rules) { r.feature = false }),
	}
}

// startRollout first ends a rollout that a restore has brought back, and lifts the canary's quarantine.
func (r *rulesRun) startRollout() {
	r.until("operator: dona "+startRollout, func() error {
		if state := r.rolloutState(); state == donav1.RolloutStatus_STATE_PROGRESSING || state == donav1.RolloutStatus_STATE_HOLDING {
			return nil
		}
		_, abortErr := r.Dona("rollout abort stock")
		_, liftErr := r.Dona("rollout lift stock v2")
		if _, err := r.Dona(startRollout); err != nil {
			return errors.Join(err, abortErr, liftErr) // the first two fail if they have nothing to do
		}
		return nil
	})
}

// rollBack also accepts a rollback by the hosts, who count a starved endpoint as a crash.
func (r *rulesRun) rollBack() {
	r.until("operator: dona "+rollBack, func() error {
		_, err := r.Dona(rollBack)
		if state := r.rolloutState(); state != donav1.RolloutStatus_STATE_ROLLED_BACK {
			return errors.Join(fmt.Errorf("the rollout is %s", state), err)
		}
		return nil
	})
}

func (r *rulesRun) rolloutState() donav1.RolloutStatus_State {
	status, _ := r.anyStatus("stock") // the caller tries again
	return status.GetRollout().GetState()
}
