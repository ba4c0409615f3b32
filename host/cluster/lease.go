package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
)

const (
	leaseTTL   = 10 * time.Second
	leaseRenew = 2 * time.Second // also how often a standby host tries to acquire
	// leaseDeadline is how long a job runs without a renewal. The remainder of the
	// TTL lets it stop before another host starts.
	leaseDeadline = leaseTTL - leaseRenew
)

// ErrLeaseLost means that a job's lease has expired or passed to another host.
var ErrLeaseLost = errors.New("this host no longer holds the job's lease")

// A Lease is one term of a host as the runner of a job. The zero Lease is always
// valid.
type Lease struct{ key, token string }

// Check returns ErrLeaseLost unless the lease is valid. A paused process can
// outlive its lease, so call Check in transactions that only the holder may commit.
func (l Lease) Check(tx store.ReadTx) error {
	if l.key == "" {
		return nil
	}
	var have statev1.JobLease
	if _, err := store.Load(tx, l.key, &have); err != nil {
		return err
	}
	if have.Token != l.token || have.ExpiresMs <= tx.Now().UnixMilli() {
		return ErrLeaseLost
	}
	return nil
}

// RunLeased runs job on one host at a time. If the lease is lost, it cancels the
// job's context and runs the job again after reacquiring the lease. It returns nil
// when ctx ends, or the job's result if the job returns by itself.
//
// Another host takes over within 2 s of a clean stop and 12 s of a crash. Effects
// outside the store can overlap after a process pause or a Redis failover.
func (n *Node) RunLeased(ctx context.Context, name string, job func(context.Context, Lease) error) error {
	if !n.o.Shared {
		err := job(ctx, Lease{})
		if ctx.Err() != nil {
			err = nil
		}
		return err
	}
	tick := time.NewTicker(leaseRenew)
	defer tick.Stop()
	l := Lease{key: "job/" + name, token: rand.Text()}
	for {
		if until, err := n.extend(ctx, l, true); err == nil {
			n.o.Logger.Info("acquired the job lease", "job", name)
			if finished, err := n.hold(ctx, l, until, job); finished {
				return err
			}
			n.o.Logger.Info("gave up the job lease", "job", name)
			l.token = rand.Text()
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// extend renews the lease, or acquires a vacant one, and returns the local time
// until which the job may run.
func (n *Node) extend(ctx context.Context, l Lease, acquire bool) (until time.Time, err error) {
	until = time.Now().Add(leaseDeadline)
	ctx, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	return until, n.store.Update(ctx, store.Soft, func(tx store.Tx) error {
		var have statev1.JobLease
		if _, err := store.Load(tx, l.key, &have); err != nil {
			return err
		}
		if have.Token != l.token && (!acquire || have.ExpiresMs > tx.Now().UnixMilli()) {
			return ErrLeaseLost
		}
		return store.Save(tx, l.key, &statev1.JobLease{Host: n.o.HostID, Token: l.token, ExpiresMs: tx.Now().Add(leaseTTL).UnixMilli()})
	})
}

// hold runs job for one term. finished reports that the job returned by itself.
func (n *Node) hold(ctx context.Context, l Lease, until time.Time, job func(context.Context, Lease) error) (finished bool, err error) {
	defer n.release(ctx, l)
	term, end := context.WithCancel(ctx)
	defer end()
	expiry := time.AfterFunc(time.Until(until), end)
	defer expiry.Stop()
	done := make(chan error, 1)
	go func() { done <- job(term, l) }()
	tick := time.NewTicker(leaseRenew)
	defer tick.Stop()
	for {
		select {
		case err := <-done:
			return term.Err() == nil && !errors.Is(err, ErrLeaseLost), err
		case <-tick.C:
		}
		if until, err := n.extend(term, l, false); err == nil {
			expiry.Reset(time.Until(until))
		} else if errors.Is(err, ErrLeaseLost) {
			end()
		}
	}
}

// release frees the lease early. If that fails, the lease expires.
func (n *Node) release(ctx context.Context, l Lease) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_ = n.store.Update(ctx, store.Soft, func(tx store.Tx) error {
		if err := l.Check(tx); err != nil {
			return err
		}
		return tx.Delete(l.key)
	})
}
