package identity

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
)

const (
	prepared = statev1.Authority_STATE_PREPARED
	active   = statev1.Authority_STATE_ACTIVE
	old      = statev1.Authority_STATE_OLD
)

const authoritiesKey = "identity/ca"

func lastLeafKey(keyID string) string {
	return "identity/leaf/" + strings.TrimPrefix(keyID, "sha256:")
}

func in(all *statev1.Authorities, state statev1.Authority_State) *statev1.Authority {
	for _, a := range all.GetAll() {
		if a.GetState() == state {
			return a
		}
	}
	return nil
}

// view is what this host knows of the authorities. Immutable.
type view struct {
	record   *statev1.Authorities
	version  uint64 // of the record
	conflict string // the store's active CA, if it belongs to another cluster
	signer   *CA    // nil: this host has not the active one's key
	activeID string
	bundle   []*x509.Certificate // all that SVIDs are verified with
	keyIDs   []string            // of the stored CAs
	mine     map[string]*CA      // whose keys are here, by key id
}

// found settles, at a host's start, which authority the trust domain has. The first
// host of a store says which; a later one has to have its key.
func (i *Issuer) found(ctx context.Context) error {
	mine, err := i.loadKeys()
	if err != nil {
		return err
	}
	have, version, err := i.readOrRestore(ctx, i.cachedAuthorities(mine))
	if err != nil {
		return err
	}
	switch {
	case version == 0:
		have, version, err = i.begin(ctx, mine)
	case i.o.ReplacedBy != "":
		have, version, err = i.replace(ctx, have, mine)
	}
	if err != nil {
		return err
	}
	v, err := i.viewOf(have, version, mine)
	if err != nil {
		return err
	}
	if err := i.judge(have, v); err != nil {
		if !i.o.Dev {
			return err
		}
		i.o.Logger.Warn("this host does not issue identities", "error", err)
		v.signer = nil
	}
	if v.signer != nil && v.signer.KeyID != v.activeID {
		i.o.Logger.Info("signing with a new intermediate CA under the trusted root", "key_id", v.signer.KeyID, "replaces", v.activeID)
	}
	i.publish(v)
	return nil
}

// loadKeys returns the CAs in the data directory and in the configuration.
func (i *Issuer) loadKeys() (map[string]*CA, error) {
	keys, err := i.keys.load()
	if g := i.o.Given; err == nil && g != nil {
		keys[g.KeyID] = g
	}
	return keys, err
}

// RequireCA fails with store.ErrRefused if st has no CA, so that a host which is meant to
// join a cluster does not start a second one on the wrong store.
func RequireCA(ctx context.Context, st store.Store) error {
	return st.View(ctx, func(tx store.ReadTx) error {
		record, err := tx.Get(authoritiesKey)
		if err == nil && !record.Exists() {
			return fmt.Errorf("%w: this store has no cluster to join; check --store and --redis-cluster", store.ErrRefused)
		}
		return err
	})
}

// judge refuses a host whose authorities are others than the store's.
func (i *Issuer) judge(have *statev1.Authorities, v *view) error {
	if g := i.o.Given; g != nil && !hasCA(have, g.KeyID) && i.substitute(have) == nil {
		return fmt.Errorf("%w: identity.ca_cert contains CA %s, but this store's hosts use %s; configure that CA, or an intermediate under the same root", store.ErrRefused, g.KeyID, v.activeID)
	}
	if v.signer == nil {
		return fmt.Errorf("%w: the key of this store's CA %s is missing; copy %s and attestation.key from a backup or another host's data directory (dona-host init --join does this), or set identity.ca_cert and identity.ca_key; if the key is lost, run dona-host operator --new-authority",
			store.ErrRefused, v.activeID, i.keys.file(v.activeID))
	}
	return nil
}

// begin makes the first authority of a store, or takes the one that is here.
func (i *Issuer) begin(ctx context.Context, mine map[string]*CA) (*statev1.Authorities, uint64, error) {
	ca, reused := i.o.Given, len(mine) > 0
	switch {
	case ca != nil:
	case len(mine) == 1:
		ca = slices.Collect(maps.Values(mine))[0]
	case len(mine) > 1:
		return nil, 0, fmt.Errorf("%w: %s contains %d CAs and the store does not record which is active; move the inactive ones elsewhere", store.ErrRefused, i.keys.path, len(mine))
	default:
		var err error
		if ca, err = NewCA(i.o.TrustDomain, i.o.Wall()); err != nil {
			return nil, 0, err
		}
		if err := i.keys.save(ca); err != nil {
			return nil, 0, err
		}
		i.o.Logger.Info("generated the trust domain's CA", "key_id", ca.KeyID, "file", i.keys.file(ca.KeyID))
	}
	mine[ca.KeyID] = ca
	err := i.o.Store.Update(ctx, store.Hard, func(tx store.Tx) error {
		version, err := store.Load(tx, authoritiesKey, &statev1.Authorities{})
		if err != nil || version != 0 {
			return err // another host was first: judge says what that means
		}
		// An existing CA may have signed operator SVIDs that only another store recorded,
		// as when the store setting is changed after dona-host init.
		if reused && i.o.OperatorTTL > 0 {
			if err := i.noteLeaf(tx, ca.KeyID, i.o.Wall().Add(i.o.OperatorTTL)); err != nil {
				return err
			}
		}
		return i.save(tx, "host:"+i.o.HostID, "create", ca.KeyID, &statev1.Authorities{All: []*statev1.Authority{
			ca.record(active, tx.Now()),
		}})
	})
	if err != nil {
		return nil, 0, err
	}
	return i.read(ctx)
}

// replace puts another authority into the place of the active one, without its key: the
// one that the configuration names, or a new one. The one before stays in bundles as the
// old one. One that was old or prepared before is dropped.
func (i *Issuer) replace(ctx context.Context, have *statev1.Authorities, mine map[string]*CA) (*statev1.Authorities, uint64, error) {
	ca := i.o.Given
	switch {
	case ca != nil && hasCA(have, ca.KeyID):
		return nil, 0, fmt.Errorf("%w: identity.ca_cert contains CA %s, which this store's hosts already use; specify another CA, or unset it to generate one", store.ErrRefused, ca.KeyID)
	case ca == nil:
		var err error
		if ca, err = NewCA(i.o.TrustDomain, i.o.Wall()); err != nil {
			return nil, 0, err
		}
		if err := i.keys.save(ca); err != nil {
			return nil, 0, err
		}
	}
	mine[ca.KeyID] = ca
	err := i.o.Store.Update(ctx, store.Hard, func(tx store.Tx) error {
		have := new(statev1.Authorities)
		if _, err := store.Load(tx, authoritiesKey, have); err != nil {
			return err
		}
		now := tx.Now().UnixMilli()
		next := &statev1.Authorities{All: []*statev1.Authority{ca.record(active, tx.Now())}, Removed: have.Removed, Revision: have.Revision}
		for _, a := range have.GetAll() {
			if a.GetState() == active {
				a.State, a.SinceMs = old, now
				next.All = append(next.All, a)
				continue
			}
			removeCA(next, a.GetKeyId())
			if err := tx.Delete(lastLeafKey(a.GetKeyId())); err != nil {
				return err
			}
		}
		return i.save(tx, i.o.ReplacedBy, "replace", ca.KeyID, next)
	})
	if err != nil {
		if i.o.Given == nil && !errors.Is(err, store.ErrUnknown) {
			_ = i.keys.remove(ca.KeyID) // nothing knows it
		}
		return nil, 0, err
	}
	return i.read(ctx)
}

// save writes the next revision of the record.
func (i *Issuer) save(tx store.Tx, actor, step, keyID string, all *statev1.Authorities) error {
	all.Revision++
	all.Removed = slices.DeleteFunc(all.Removed, func(id string) bool { return hasCA(all, id) })
	return i.write(tx, actor, step, keyID, all)
}

func (i *Issuer) write(tx store.Tx, actor, step, keyID string, all *statev1.Authorities) error {
	if err := store.Save(tx, authoritiesKey, all); err != nil {
		return err
	}
	return i.o.Audit.Append(tx, audit.HostChain, audit.Entry{Kind: "ca.rollover", Actor: actor,
		Detail: map[string]string{"step": step, "key_id": keyID}})
}

func (i *Issuer) read(ctx context.Context) (*statev1.Authorities, uint64, error) {
	var have *statev1.Authorities
	var version uint64
	err := i.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		have = new(statev1.Authorities)
		version, err = store.Load(tx, authoritiesKey, have)
		return err
	})
	return have, version, err
}

func (i *Issuer) viewOf(have *statev1.Authorities, version uint64, mine map[string]*CA) (*view, error) {
	v := &view{record: have, version: version, mine: mine}
	for _, a := range have.GetAll() {
		cert, err := trustAnchor(i.o.TrustDomain, a)
		if err != nil {
			return nil, fmt.Errorf("%w: the stored CA %s %w", store.ErrRefused, a.GetKeyId(), err)
		}
		v.bundle = appendNew(v.bundle, cert)
		v.keyIDs = append(v.keyIDs, a.GetKeyId())
		if a.GetState() == active {
			v.activeID = a.GetKeyId()
			v.signer = cmp.Or(mine[v.activeID], i.substitute(have))
		}
	}
	return v, nil
}

// lookForKeys takes over keys that were copied here since the start.
func (i *Issuer) lookForKeys() {
	i.refreshing.Lock()
	defer i.refreshing.Unlock()
	here, err := i.keys.load()
	if err != nil {
		i.o.Logger.Warn("cannot list CA keys", "error", err)
		return
	}
	v := *i.now.Load()
	v.mine = maps.Clone(v.mine)
	maps.Copy(v.mine, here)
	if v.signer == nil {
		v.signer = v.mine[v.activeID]
	}
	i.now.Store(&v)
}

// refresh loads the CA record. It deletes a key only if the record lists its CA as
// retired or dropped, never because the CA is missing.
func (i *Issuer) refresh(ctx context.Context) error {
	i.refreshing.Lock()
	defer i.refreshing.Unlock()
	before := i.now.Load()
	have, version, err := i.readOrRestore(ctx, before.record)
	if err != nil || version == before.version {
		return err
	}
	if !related(before.record, have) {
		v := *before
		v.version, v.conflict = version, in(have, active).GetKeyId()
		i.now.Store(&v)
		i.o.Logger.Error("the store contains the CA of another cluster; keeping the previous CAs", "stored", v.conflict)
		return nil
	}
	mine := maps.Clone(before.mine)
	v, err := i.viewOf(have, version, mine)
	if err != nil {
		return err
	}
	for _, id := range before.keyIDs {
		if hasCA(have, id) || !slices.Contains(have.GetRemoved(), id) {
			continue
		}
		delete(mine, id)
		if err := i.keys.remove(id); err != nil {
			i.o.Logger.Warn("cannot delete the key file of a removed CA; delete it manually", "file", i.keys.file(id), "error", err)
		}
	}
	if v.signer == nil {
		i.o.Logger.Warn("cannot issue identities: the active CA's key is missing; copy it from another host and restart", "file", i.keys.file(v.activeID))
	}
	i.publish(v)
	i.o.Logger.Info("CAs changed", "active", v.activeID, "in_bundle", len(v.bundle))
	return nil
}

// Run follows what other hosts do to the CAs and the revocation list, until ctx ends.
func (i *Issuer) Run(ctx context.Context) error {
	var following sync.WaitGroup
	defer following.Wait()
	ctx, cancel := context.WithCancel(ctx) // follow also returns when the store closes
	defer cancel()
	following.Go(func() { i.watchRenewals(ctx) })
	following.Go(func() { i.follow(ctx, revocationsKey, "the revocation list", i.refreshRevocations) })
	i.follow(ctx, authoritiesKey, "the CAs", func(ctx context.Context) error {
		i.complete()
		return i.refresh(ctx)
	})
	return nil
}

// pollInterval limits the delay when a change notification is lost or a refresh fails.
const pollInterval = 2 * time.Second

// follow calls refresh whenever key may have changed, until ctx ends.
func (i *Issuer) follow(ctx context.Context, key, name string, refresh func(context.Context) error) {
	changes := i.o.Store.Watch(ctx, key)
	poll := time.NewTicker(pollInterval)
	defer poll.Stop()
	for open, failing := true, false; open; {
		err := refresh(ctx)
		if err != nil && !failing && ctx.Err() == nil {
			i.o.Logger.Warn("cannot read "+name+"; keeping the previous copy", "error", err)
		}
		failing = err != nil
		select {
		case _, open = <-changes:
		case <-poll.C:
		}
	}
}

// complete looks for keys when some are not here.
func (i *Issuer) complete() {
	v := i.now.Load()
	if slices.ContainsFunc(v.keyIDs, func(id string) bool { return v.mine[id] == nil }) {
		i.lookForKeys()
	}
}

// Keys lists the authorities whose keys this host has, for the other hosts.
func (i *Issuer) Keys() []string {
	i.complete()
	return slices.Sorted(maps.Keys(i.now.Load().mine))
}
