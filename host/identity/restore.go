package identity

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/datadir"
	"github.com/dodona-project/dodona/internal/text/textfile"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Each host keeps a copy of the CA record in its data directory. When the store is erased or
// restored from a backup, the hosts write their copies back, so that the loss locks out no identity.

const authoritiesCache = "authorities.cache"

// maxRemoved limits how many retired and dropped CAs the record remembers.
const maxRemoved = 64

func hasCA(record *statev1.Authorities, keyID string) bool {
	return slices.ContainsFunc(record.GetAll(), func(a *statev1.Authority) bool { return a.GetKeyId() == keyID })
}

// removeCA takes a CA out of the record and orders every host to delete its key.
func removeCA(record *statev1.Authorities, keyID string) {
	record.All = slices.DeleteFunc(record.All, func(a *statev1.Authority) bool { return a.GetKeyId() == keyID })
	record.Removed = append(record.Removed, keyID)
	record.Removed = record.Removed[max(len(record.Removed)-maxRemoved, 0):]
}

// related reports whether two records belong to the same cluster.
func related(a, b *statev1.Authorities) bool {
	knows := func(record *statev1.Authorities) func(*statev1.Authority) bool {
		return func(ca *statev1.Authority) bool {
			return hasCA(record, ca.GetKeyId()) || slices.Contains(record.GetRemoved(), ca.GetKeyId())
		}
	}
	return slices.ContainsFunc(a.GetAll(), knows(b)) || slices.ContainsFunc(b.GetAll(), knows(a))
}

// supersedes reports whether stored is missing, or is an earlier state of known.
func supersedes(known, stored *statev1.Authorities) bool {
	if len(stored.GetAll()) == 0 {
		return len(known.GetAll()) > 0
	}
	return related(known, stored) && cmp.Or(
		cmp.Compare(known.GetRevision(), stored.GetRevision()),
		cmp.Compare(in(known, active).GetSinceMs(), in(stored, active).GetSinceMs()), // earlier versions set no revision
	) > 0
}

// readOrRestore reads the CA record, after writing known back if the store has lost it.
func (i *Issuer) readOrRestore(ctx context.Context, known *statev1.Authorities) (*statev1.Authorities, uint64, error) {
	stored, version, err := i.read(ctx)
	if err != nil || !supersedes(known, stored) {
		return stored, version, err
	}
	// Best-effort is enough: if this write is lost, it is repeated.
	err = i.o.Store.Update(store.WithPriority(ctx, store.Critical), store.Soft, func(tx store.Tx) error {
		stored := new(statev1.Authorities)
		if _, err := store.Load(tx, authoritiesKey, stored); err != nil || !supersedes(known, stored) {
			return err
		}
		for _, a := range known.GetAll() {
			if a.GetState() == prepared {
				continue
			}
			// The record of its last SVID was lost too, so assume the longest lifetime.
			if err := i.noteLeaf(tx, a.GetKeyId(), i.o.Wall().Add(max(i.o.TTL, i.o.OperatorTTL))); err != nil {
				return err
			}
		}
		return i.write(tx, "host:"+i.o.HostID, "restore", in(known, active).GetKeyId(), known)
	})
	if err != nil {
		return nil, 0, err
	}
	i.o.Logger.Warn("the store had lost the current CAs; restored them from this host's copy")
	return i.read(ctx)
}

// cachedAuthorities returns the record that this host saw last. It returns nil if there
// is none, or if the operator has since changed the keys or identity.ca_cert.
func (i *Issuer) cachedAuthorities(keys map[string]*CA) *statev1.Authorities {
	file := filepath.Join(i.o.DataDir, authoritiesCache)
	cached := new(statev1.Authorities)
	data, err := textfile.ReadRaw(file)
	if err == nil {
		err = proto.Unmarshal(data, cached)
	}
	var v *view
	if err == nil {
		v, err = i.viewOf(cached, 0, keys)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		i.o.Logger.Warn("cannot read the cached CA record", "file", file, "error", err)
	}
	if err != nil || i.judge(cached, v) != nil {
		return nil
	}
	return cached
}

// publish makes v the current view and caches its record.
func (i *Issuer) publish(v *view) {
	i.now.Store(v)
	file := filepath.Join(i.o.DataDir, authoritiesCache)
	data, err := proto.Marshal(v.record)
	if err == nil {
		err = datadir.WriteFile(file, data)
	}
	if err != nil {
		i.o.Logger.Warn("cannot cache the CA record", "file", file, "error", err)
	}
}
