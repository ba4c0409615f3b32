package identity

import (
	"context"
	"fmt"
	"time"

	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const maxOverdue = 1000

// watchRenewals keeps the alarms for overdue identities current until ctx ends.
func (i *Issuer) watchRenewals(ctx context.Context) {
	tick := time.NewTicker(min(max(i.o.TTL/8, 250*time.Millisecond), 30*time.Second))
	defer tick.Stop()
	for {
		// A store outage has its own alarm, and leaves the last result in place.
		if alarms, err := i.findOverdue(ctx); err == nil {
			i.overdue.Store(&alarms)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// findOverdue describes the identities whose newest SVID has less than a quarter of its
// lifetime left. An identity that stays expired is assumed to be decommissioned.
func (i *Issuer) findOverdue(ctx context.Context) (alarms []string, err error) {
	now := i.o.Wall()
	var overdue []*statev1.IssuedIdentity
	err = i.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		overdue, err = i.expiring(tx, now.Add(-min(10*i.o.TTL, time.Hour)), now.Add(i.o.TTL/4))
		return err
	})
	for _, issued := range overdue {
		expires, verb := time.UnixMilli(issued.GetExpiresMs()), "expires"
		if expires.Before(now) {
			verb = "expired"
		}
		alarms = append(alarms, fmt.Sprintf("%s has stopped renewing: its certificate %s at %s; check its log, unless it was decommissioned", issued.GetSpiffeId(), verb, expires.UTC().Format(time.RFC3339)))
	}
	return alarms, err
}

// offlineSince lists the identities that were last renewed before a time at least one
// lifetime ago, and may still return within the grace period.
func (i *Issuer) offlineSince(tx store.ReadTx, since time.Time) (ids []string, err error) {
	if i.o.RenewGrace <= 0 {
		return nil, nil
	}
	expired, err := i.expiring(tx, since.Add(-i.o.RenewGrace), since.Add(i.o.TTL))
	for _, issued := range expired {
		if i.o.Wall().Sub(time.UnixMilli(issued.GetExpiresMs())) <= i.o.RenewGrace {
			ids = append(ids, issued.GetSpiffeId())
		}
	}
	return ids, err
}

// expiring returns the identities whose newest SVID expires in a period, except for
// operators and revoked ones.
func (i *Issuer) expiring(tx store.ReadTx, from, to time.Time) (all []*statev1.IssuedIdentity, err error) {
	err = scanRecords(tx, issuedIndex, issuedPrefix, from.UnixMilli(), uint64(to.UnixMilli()), maxOverdue, func(member string, record store.Record) error {
		issued := new(statev1.IssuedIdentity)
		if store.Parse(issuedPrefix+member, record, issued) != nil {
			return nil //nolint:nilerr // a corrupt record must not hide the others
		}
		if id, err := ParseID(issued.GetSpiffeId()); err == nil && !i.isOperator(id) && !inForce(i.o.Revocations.lookup(id.String())) {
			all = append(all, issued)
		}
		return nil
	})
	return all, err
}

func (i *Issuer) overdueAlarms() []string {
	if alarms := i.overdue.Load(); alarms != nil {
		return *alarms
	}
	return nil
}
