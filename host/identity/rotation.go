package identity

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
)

// Authorities is how the authorities stand. Key ids are empty where there is none.
type Authorities struct {
	Active, Prepared, Old string
	OldUntil              time.Time // when the last SVID of the old one expires
}

// Status tells how the authorities stand.
func (i *Issuer) Status(ctx context.Context) (a Authorities, err error) {
	err = i.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		a, err = i.status(tx)
		return err
	})
	return a, err
}

func (i *Issuer) status(tx store.ReadTx) (Authorities, error) {
	var have statev1.Authorities
	if _, err := store.Load(tx, authoritiesKey, &have); err != nil {
		return Authorities{}, err
	}
	a := Authorities{Active: in(&have, active).GetKeyId(), Prepared: in(&have, prepared).GetKeyId(), Old: in(&have, old).GetKeyId()}
	if a.Old == "" {
		return a, nil
	}
	var last statev1.LastLeaf
	if _, err := store.Load(tx, lastLeafKey(a.Old), &last); err != nil {
		return a, err
	}
	a.OldUntil = time.UnixMilli(last.GetExpiresMs())
	return a, nil
}

// Prepare makes another authority and puts it into bundles. It signs nothing yet.
func (i *Issuer) Prepare(ctx context.Context, actor string) (Authorities, error) {
	if a, err := i.Status(ctx); err != nil {
		return a, err
	} else if a.Prepared != "" {
		return a, alreadyPrepared(a.Prepared)
	}
	ca, err := NewCA(i.o.TrustDomain, i.o.Wall())
	if err != nil {
		return Authorities{}, err
	}
	if err := i.keys.save(ca); err != nil { // first: what is in the store has a key
		return Authorities{}, err
	}
	a, err := i.prepare(ctx, actor, ca)
	var refused *refusal.Error
	if errors.As(err, &refused) && refused.Kind == refusal.Precondition {
		_ = i.keys.remove(ca.KeyID) // nothing knows it
	}
	return a, err
}

// PrepareExisting is Prepare for a CA that an operator has put into the ca directory,
// such as the next intermediate from their own PKI.
func (i *Issuer) PrepareExisting(ctx context.Context, actor string) (Authorities, error) {
	unused, err := i.keys.load()
	if err != nil {
		return Authorities{}, refusal.New(refusal.Precondition, "%v", err)
	}
	if err := i.refresh(ctx); err != nil {
		return Authorities{}, err
	}
	for _, id := range i.now.Load().keyIDs {
		delete(unused, id)
	}
	if len(unused) != 1 {
		return Authorities{}, refusal.New(refusal.Precondition, "%s must contain exactly one .pem file with the chain and key of an unused CA, found %d; identity.next_ca_cert also counts", i.keys.path, len(unused))
	}
	ca := slices.Collect(maps.Values(unused))[0]
	if end := ca.notAfter(); end.Before(i.o.Wall().Add(i.o.TTL)) {
		return Authorities{}, refusal.New(refusal.Precondition, "the CA in %s is valid only until %s", cmp.Or(ca.file, "identity.next_ca_cert"), end.UTC().Format(time.RFC3339))
	}
	return i.prepare(ctx, actor, ca)
}

func (i *Issuer) prepare(ctx context.Context, actor string, ca *CA) (Authorities, error) {
	return i.change(ctx, func(tx store.Tx, have *statev1.Authorities) error {
		if p := in(have, prepared); p != nil {
			return alreadyPrepared(p.GetKeyId())
		}
		have.All = append(have.All, ca.record(prepared, tx.Now()))
		return i.save(tx, actor, "prepare", ca.KeyID, have)
	})
}

func alreadyPrepared(keyID string) error {
	return refusal.New(refusal.Precondition, "CA %s is already prepared; activate or drop it", keyID)
}

// Activate makes the prepared CA sign from now on, even if clients do not trust it yet.
// The SVIDs of the previous CA stay valid until they expire.
func (i *Issuer) Activate(ctx context.Context, actor string) (Authorities, error) {
	return i.activate(ctx, actor, 0)
}

// ActivateWhenTrusted is Activate, but fails until the CA has been in the bundle for one
// SVID lifetime, and while an identity that missed it can still use the grace period.
func (i *Issuer) ActivateWhenTrusted(ctx context.Context, actor string) (Authorities, error) {
	return i.activate(ctx, actor, i.o.TTL)
}

func (i *Issuer) activate(ctx context.Context, actor string, wait time.Duration) (Authorities, error) {
	return i.change(ctx, func(tx store.Tx, have *statev1.Authorities) error {
		next, was := in(have, prepared), in(have, active)
		if next == nil {
			return refusal.New(refusal.Precondition, "no CA is prepared; prepare one and wait until workloads have renewed their SVIDs")
		}
		if o := in(have, old); o != nil {
			return refusal.New(refusal.Precondition, "the old CA %s is still in the bundle; retire it first", o.GetKeyId())
		}
		if i.now.Load().mine[next.GetKeyId()] == nil {
			return refusal.New(refusal.Precondition, "this host does not have the key of CA %s; activate it on the host that prepared it, or copy the key file from there; if the key is lost, drop this CA and prepare another", next.GetKeyId())
		}
		if i.o.Lacks != nil {
			hosts, err := i.o.Lacks(tx, next.GetKeyId())
			if err != nil {
				return err
			}
			if len(hosts) > 0 {
				return refusal.New(refusal.Precondition, "hosts missing the key of CA %s: %s; copy %s into their data directories first",
					next.GetKeyId(), strings.Join(hosts[:min(len(hosts), 8)], ", "), "ca/"+strings.TrimPrefix(next.GetKeyId(), "sha256:")+".pem")
			}
		}
		if until := time.UnixMilli(next.GetSinceMs()).Add(wait); wait > 0 && tx.Now().Before(until) && !sameRoot(next, was) {
			return refusal.New(refusal.Precondition, "workloads may not trust CA %s until %s; activate it after that, or use --force, which locks out every client that has not renewed since it was prepared",
				next.GetKeyId(), until.Add(time.Second).UTC().Format(time.RFC3339))
		}
		if wait > 0 && !sameRoot(next, was) {
			offline, err := i.offlineSince(tx, time.UnixMilli(next.GetSinceMs()))
			if err != nil {
				return err
			}
			if len(offline) > 0 {
				return refusal.New(refusal.Precondition, "identities that have not renewed since CA %s was prepared would be locked out: %s; let them renew, revoke them, or use --force",
					next.GetKeyId(), strings.Join(offline[:min(len(offline), 8)], ", "))
			}
		}
		now := tx.Now().UnixMilli()
		next.State, next.SinceMs = active, now
		was.State, was.SinceMs = old, now
		return i.save(tx, actor, "activate", next.GetKeyId(), have)
	})
}

// Drop takes the prepared authority out of bundles again. It has signed nothing, so
// nobody misses it.
func (i *Issuer) Drop(ctx context.Context, actor string) (Authorities, error) {
	return i.change(ctx, func(tx store.Tx, have *statev1.Authorities) error {
		gone := in(have, prepared)
		if gone == nil {
			return refusal.New(refusal.Precondition, "no CA is prepared: nothing to drop")
		}
		removeCA(have, gone.GetKeyId())
		return i.save(tx, actor, "drop", gone.GetKeyId(), have)
	})
}

// Retire takes the old authority out of bundles, once everything that it signed has
// expired.
func (i *Issuer) Retire(ctx context.Context, actor string) (Authorities, error) {
	return i.retire(ctx, actor, false)
}

// ForceRetire is Retire without waiting for long-lived operator SVIDs. It still waits one
// ordinary SVID lifetime after activation, by when hosts and workloads have renewed.
func (i *Issuer) ForceRetire(ctx context.Context, actor string) (Authorities, error) {
	return i.retire(ctx, actor, true)
}

func (i *Issuer) retire(ctx context.Context, actor string, force bool) (Authorities, error) {
	return i.change(ctx, func(tx store.Tx, have *statev1.Authorities) error {
		gone := in(have, old)
		if gone == nil {
			return refusal.New(refusal.Precondition, "there is no old CA: nothing to retire")
		}
		var last statev1.LastLeaf
		if _, err := store.Load(tx, lastLeafKey(gone.GetKeyId()), &last); err != nil {
			return err
		}
		if force {
			last.ExpiresMs = min(last.GetExpiresMs(), gone.GetSinceMs()+i.o.TTL.Milliseconds())
		}
		if until := time.UnixMilli(last.GetExpiresMs()); tx.Now().Before(until) {
			return refusal.New(refusal.Precondition, "CA %s signed SVIDs that are valid until %s; retire it after that", gone.GetKeyId(), until.UTC().Format(time.RFC3339))
		}
		removeCA(have, gone.GetKeyId())
		if err := tx.Delete(lastLeafKey(gone.GetKeyId())); err != nil {
			return err
		}
		return i.save(tx, actor, "retire", gone.GetKeyId(), have)
	})
}

// change makes one step, follows it, and tells how the authorities then stand.
func (i *Issuer) change(ctx context.Context, step func(tx store.Tx, have *statev1.Authorities) error) (Authorities, error) {
	i.lookForKeys()
	var a Authorities
	err := i.o.Store.Update(ctx, store.Hard, func(tx store.Tx) error {
		have := new(statev1.Authorities)
		if _, err := store.Load(tx, authoritiesKey, have); err != nil {
			return err
		}
		err := step(tx, have)
		if err != nil {
			return err
		}
		a, err = i.status(tx)
		return err
	})
	if err != nil {
		return Authorities{}, err
	}
	return a, i.refresh(ctx)
}
