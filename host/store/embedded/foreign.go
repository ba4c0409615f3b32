package embedded

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/bbolt"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/datadir"
)

// whyForeign compares a loaded file with what its directory knows. It returns "" if they match.
func (f *file) whyForeign() string {
	switch k := f.known; {
	case k == datadir.Known{}:
		return ""
	case k.Store != datadir.Embedded:
		return "this data directory was last used with " + k.Store
	case k.Outdated != "":
		return k.Outdated
	case f.unplaced:
		return dataName + " is missing from a data directory that was used before"
	case k.ID != id(f.head.id).hex():
		return fmt.Sprintf("%s was replaced: it has the id %s, but this host expects %s", dataName, id(f.head.id).hex(), k.ID)
	case f.head.revision < k.Revision:
		return fmt.Sprintf("%s was replaced with an older copy: it is at revision %d, but this host has seen %d", dataName, f.head.revision, k.Revision)
	}
	return ""
}

func foreignState(why string) string {
	return "foreign: " + why + "; nothing was changed: stop the host and correct its store setting, put its file back or run dona store restore, " +
		"or accept the current contents with dona store adopt"
}

func foreignError(why string) error {
	return fmt.Errorf("%w%s", store.ErrForeign, foreignState(why)[len("foreign"):])
}

// generation is 1 until the first adoption.
func (f *file) generation() uint64 {
	if f.adoption == nil {
		return 1
	}
	return f.adoption.Generation
}

// identity describes the file as it is on disk. It must not overlap with a write.
func (f *file) identity() datadir.Known {
	return datadir.Known{Store: datadir.Embedded, ID: id(f.head.id).hex(), Generation: max(f.generation(), f.known.Generation), Revision: f.head.revision}
}

// remember records b.known in the data directory if it has changed. It runs once per flush
// interval, so that commits do not wait for a second file. Calls must not overlap.
func (b *backend) remember() {
	b.mu.Lock()
	known := b.known
	b.mu.Unlock()
	if known.Store == "" || known == b.remembered {
		return
	}
	err := datadir.Remember(b.space.dir, known)
	if err == nil {
		b.remembered = known
	} else if !b.rememberFailed {
		b.log.Warn("store: cannot record the store in the data directory, so its replacement may go unnoticed; will retry", "error", err)
	}
	b.rememberFailed = err != nil
}

// LastWritten returns the store's time at the last write before it was opened.
func (s *Store) LastWritten() time.Time { return s.lastWritten }

// Disown makes an open store foreign, also after a restart, because its whole directory has turned out
// to be an older copy.
func (s *Store) Disown(why string) {
	b := s.backend
	b.adopting.Lock()
	defer b.adopting.Unlock()
	b.mu.Lock()
	b.foreign = cmp.Or(b.foreign, why)
	b.known.Outdated = b.foreign
	b.mu.Unlock()
	b.log.Error("store: rejecting reads and writes", "state", foreignState(why))
	b.poke()
	b.notify()
}

// Adopt accepts the contents of a foreign store, which is empty if its file was missing. It begins
// a new generation, with revisions above all that the directory has seen. It returns
// [store.ErrNotForeign] for any other store.
func (s *Store) Adopt(_ context.Context, actor, reason string) error {
	b, f := s.backend, s.file
	b.adopting.Lock()
	defer b.adopting.Unlock()
	b.mu.Lock()
	why, st, closed := b.foreign, *b.cur, b.closed
	unwritten := b.dirty.len() > 0 || b.next.hard > 0 || b.inflight != nil
	b.mu.Unlock()
	if closed != nil {
		return closed
	}
	if why == "" {
		return store.ErrNotForeign
	}
	if unwritten { // from before Disown
		return fmt.Errorf("%w: earlier writes have not reached the disk yet", store.ErrUnavailable)
	}
	if err := f.checkUnchanged(); err != nil {
		return err
	}
	f.adoption = &store.Adoption{Generation: max(f.generation(), f.known.Generation) + 1, Actor: actor, Reason: reason, Found: why}
	if err := f.beginWrites(&st, max(f.head.reserved, f.known.Revision)+restoreGap, b.log); err != nil {
		return err
	}
	if err := f.place(); err != nil {
		return err
	}
	if err := datadir.Remember(f.dir, f.identity()); err != nil {
		return fmt.Errorf("store: adopt: %w", err)
	}
	b.mu.Lock()
	b.foreign, b.cur, b.dirty = "", &st, newDirty(st.revision)
	b.issued, b.reserved, b.known = st.revision, f.head.reserved, f.identity()
	b.info.Format, b.info.First, b.info.Adoption = f.format, st.revision+1, f.adoption
	b.mu.Unlock()
	b.log.Warn("adopted the store's current data", "generation", f.adoption.Generation, "revision", st.revision, "was", why, "reason", reason)
	b.notify()
	return nil
}

// checkUnchanged keeps an adoption from overwriting or ignoring a file that an operator has put
// back since the store was opened.
func (f *file) checkUnchanged() error {
	path := filepath.Join(f.dir, dataName)
	now, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) && f.unplaced {
		return nil
	}
	opened, statErr := f.data.Stat()
	if errors.Join(err, statErr) != nil || !os.SameFile(now, opened) {
		return refuse("%s has changed since the host started; nothing was adopted: restart the host", path)
	}
	return nil
}

// place gives a new file its final name.
func (f *file) place() error {
	if !f.unplaced {
		return nil
	}
	if err := os.Rename(filepath.Join(f.dir, freshName), filepath.Join(f.dir, dataName)); err != nil {
		return fmt.Errorf("store: %w", err)
	}
	f.unplaced = false
	return syncDir(f.dir)
}

// putAdoption keeps the adoption in the file, so that backups have it too.
func putAdoption(meta *bbolt.Bucket, a *store.Adoption) error {
	if a == nil {
		return nil
	}
	text, err := json.Marshal(a)
	if err != nil {
		return err
	}
	value, _ := seal(kindAdoption, keyAdoption, text)
	return meta.Put(keyAdoption, value)
}

func loadAdoption(meta *bbolt.Bucket) (*store.Adoption, error) {
	value := meta.Get(keyAdoption)
	if value == nil {
		return nil, nil
	}
	text, _, err := unseal(kindAdoption, keyAdoption, value)
	if err != nil {
		return nil, err
	}
	a := new(store.Adoption)
	return a, json.Unmarshal(text, a)
}
