package rollout

import (
	"cmp"
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/afterpromotion"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/replication"
	"github.com/dodona-project/dodona/internal/process/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	startTimeout = 30 * time.Second // for the plugins and the transaction of an automatic start
	startRetry   = 5 * time.Second
)

// reconcileVariants watches promoted variants, retires those that are due, and starts
// automatic rollouts. It adds to alarms, and returns the watched argument of forget.
func (c *Controller) reconcileVariants(ctx context.Context, services []string, alarms map[string][]string) map[string]string {
	watched := map[string]string{}
	for _, service := range services {
		if w, err := c.watchVariants(ctx, service, alarms); err != nil {
			watched[service] = ""
		} else if w.Running() {
			watched[service] = w.RunID()
			c.evaluateAfterPromotion(ctx, w)
		}
		var next *donav1.StartRolloutRequest
		err := c.updateAsRequired(ctx, func(tx store.Tx, durability store.Durability) (err error) {
			next, _, err = c.variants.Reconcile(tx, service, durability)
			return err
		})
		if err != nil {
			c.failed(ctx, "variants", service, err)
		} else if next != nil {
			c.startInBackground(ctx, next)
		}
	}
	return watched
}

// watchVariants adds the service's alarms, and returns its checks after a promotion. It logs an error.
func (c *Controller) watchVariants(ctx context.Context, service string, alarms map[string][]string) (w afterpromotion.Watch, _ error) {
	var raised []string
	var rolledBack *statev1.Rollout
	err := c.updateAsRequired(replication.Optional(ctx), func(tx store.Tx, durability store.Durability) (err error) {
		raised, rolledBack, err = c.variants.Watch(tx, service, durability)
		if err == nil {
			w, err = c.variants.PromotionWatch(tx, service)
		}
		return err
	})
	if err != nil {
		c.failed(ctx, "standby", service, err)
	} else if rolledBack != nil {
		c.took(service, Rollback, rolledBack)
	}
	if len(raised) > 0 {
		alarms[service] = append(alarms[service], raised...)
	}
	return w, err
}

// withSymptoms returns the services whose canary has routes or errors to evaluate.
func withSymptoms(tx store.ReadTx, live []store.Entry) (services []string, err error) {
	for _, e := range live {
		outcomes, loadErr := callcounts.LoadOutcomes(tx, e.Member)
		printed, printedErr := records.LoadAppErrors(tx, e.Member)
		err = cmp.Or(err, loadErr, printedErr) // continuing after a cache miss lets a remote store batch the reads
		if outcomes.HasSymptoms() || printed.HasErrors() {
			services = append(services, e.Member)
		}
	}
	return services, err
}

// startInBackground keeps slow plugins from delaying the rollouts that are running.
func (c *Controller) startInBackground(ctx context.Context, req *donav1.StartRolloutRequest) {
	if _, busy := c.starting.LoadOrStore(req.Service, true); busy {
		return
	}
	c.wg.Go(func() {
		defer c.starting.Delete(req.Service)
		err := c.startAutomatic(ctx, req)
		if err == nil {
			return
		}
		if rejected, ok := errors.AsType[*refusal.Error](err); ok {
			err = c.o.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
				return c.variants.Block(tx, req.Service, req.CanaryVariant, rejected.Error())
			})
		}
		if err != nil {
			c.failed(ctx, "start", req.Service, err)
		}
		_ = backoff.Sleep(ctx, startRetry)
	})
}

// startAutomatic does nothing if req is outdated by the time that its plugins have validated it.
func (c *Controller) startAutomatic(ctx context.Context, req *donav1.StartRolloutRequest) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	p, err := c.prepare(ctx, req)
	if err != nil {
		return err
	}
	if p.away != nil {
		return p.away
	}
	err = c.o.Store.Update(ctx, store.Hard, func(tx store.Tx) error {
		p.replaced, p.begun = nil, nil
		next, seenMS, err := c.variants.Reconcile(tx, req.Service, store.Hard)
		if err != nil || !proto.Equal(next, req) {
			return err
		}
		if err := c.variants.SettleFailover(tx, req); err != nil {
			return err
		}
		p.crashesSinceMS = seenMS
		_, err = p.Start(tx, "host:"+c.o.HostID)
		return err
	})
	if err == nil && p.begun != nil {
		p.Committed()
	}
	return err
}
