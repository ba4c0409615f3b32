package rollout

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A check that runs once, such as a smoke or load test, can take many minutes. Its host
// holds a short claim and keeps renewing it, so that another host can take over promptly.

const (
	defaultTestTimeout = 5 * time.Minute
	claimTTL           = 15 * time.Second
	renewEvery         = 2 * time.Second
	// stopTime is how long a cancelled run may take to stop. No new run starts before.
	stopTime       = 5 * time.Second
	maxTestBackoff = time.Minute
	// maxTests is how many of them a host runs at a time. It leaves half of a plugin's
	// default concurrency to the other checks.
	maxTests = 32
)

var (
	errUnwanted  = errors.New("cancelled, because the rollout has moved on")
	errClaimLost = errors.New("cancelled, because the host could not reach its store")
)

func (q Query) once() bool { return q.when != continuous }

func (q Query) gatesTraffic() bool { return q.when == beforeTraffic && !q.advisory }

// conclusive reports whether a measurement completes a check that runs once. A breach
// that the failure limit may tolerate does not.
func (q Query) conclusive(m Measurement) bool {
	verdict, _ := q.compare(m)
	return verdict == Pass || verdict == Breach && (q.failureLimit == 0 || q.advisory)
}

// settled reports whether q runs once and has its result for now.
func (s State) settled(q Query, r Result) bool {
	return q.once() && !r.Began.IsZero() && (q.when == beforeTraffic || r.Step == s.Step) && q.conclusive(r.Took)
}

// withoutRunning omits the checks whose first attempt is still running, and those that are
// gathering evidence. Waiting for those is progress.
func withoutRunning(checks []Check) []Check {
	return slices.DeleteFunc(slices.Clone(checks), func(c Check) bool { return c.effects.Waiting || c.effects.Pending && !c.runningSince.IsZero() })
}

// reserveTest takes one of the host's maxTests slots until the evaluation ends. Advisory
// checks can fill only half of them.
func (c *Controller) reserveTest(key evalKey, q Query) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	free := maxTests
	if q.advisory {
		free /= 2
	}
	for _, e := range c.evals {
		if e.testing {
			free--
		}
	}
	e := c.evals[key]
	if e == nil || free <= 0 {
		return false
	}
	e.testing = true
	return true
}

// holdClaim renews a claim until release is called. The returned context is cancelled
// when the result is no longer required, and before another host could take over.
func (c *Controller) holdClaim(ctx context.Context, key evalKey, q Query, claimed Result) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	expiry := time.AfterFunc(claimTTL-stopTime, func() { cancel(errClaimLost) })
	var renewing sync.WaitGroup
	renewing.Go(func() {
		defer expiry.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(renewEvery):
			}
			safeUntil := time.Now().Add(claimTTL - stopTime)
			switch err := c.renewClaim(ctx, key, q, claimed); {
			case err == nil:
				expiry.Reset(time.Until(safeUntil))
			case errors.Is(err, errUnwanted):
				cancel(err)
			default:
				c.failed(ctx, "renew query", key.service, err)
			}
		}
	})
	return ctx, func() {
		cancel(nil)
		renewing.Wait()
	}
}

func (c *Controller) renewClaim(ctx context.Context, key evalKey, q Query, claimed Result) error {
	var r statev1.Rollout
	// Read separately from the renewal, which would conflict with every tick.
	if err := c.o.Store.View(ctx, func(tx store.ReadTx) error {
		_, err := store.Load(tx, records.Key(key.service), &r)
		return err
	}); err != nil {
		return err
	}
	if s, err := stateOf(&r); err != nil || s.ID != key.rollout || !s.applies(q) || q.when == eachStep && s.Step != claimed.Step {
		return errUnwanted
	}
	return c.o.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
		run, err := loadRun(tx, key)
		if err != nil {
			return err
		}
		if !c.owns(run, claimed) {
			return errUnwanted
		}
		run.DueMs = units.ToMS(tx.Now().Add(claimTTL))
		return store.Save(tx, key.storeKey(), run)
	})
}
