package ship

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/container"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/filetree"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A keepClass is a kind of version of which Prune keeps the newest.
type keepClass int

const (
	promotedClass  keepClass = iota
	rejectedClass            // to investigate it, or to accept its differences
	undecidedClass           // so that repeating its command does not repeat its migration
)

var keptVersions = map[keepClass]int{promotedClass: 5, rejectedClass: 1, undecidedClass: 1}

func classOf(v *donav1.VariantStatus) keepClass {
	if Withdrawn(v) {
		return undecidedClass
	}
	switch v.GetOutcome() {
	case donav1.VariantStatus_OUTCOME_PROMOTED:
		return promotedClass
	case donav1.VariantStatus_OUTCOME_ROLLED_BACK, donav1.VariantStatus_OUTCOME_ABORTED:
		return rejectedClass
	}
	return undecidedClass
}

// Prune deletes the old versions that Install created, and returns their names. It takes the lock,
// and does nothing if another release is being prepared, which prunes afterwards.
func (s *Site) Prune(ctx context.Context, h History) (pruned []string, err error) {
	lock, err := s.tryLock(versionsLock)
	if errors.Is(err, errLocked) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	if migration, err := s.unitState(ctx, s.migrationUnit()); err != nil || migration.running {
		return nil, err
	}
	surplus, err := s.surplus(h)
	if err != nil {
		return nil, err
	}
	for _, r := range surplus {
		removed, removeErr := s.removeIfUnused(ctx, r)
		if removeErr != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", r.name, removeErr))
		} else if removed {
			pruned = append(pruned, r.name)
		}
	}
	return pruned, err
}

// surplus lists the versions that are not among the newest of their class, and do not serve.
func (s *Site) surplus(h History) (surplus []*record, err error) {
	records, err := s.records()
	if err != nil {
		return nil, err
	}
	seen := map[keepClass]int{}
	for _, r := range records {
		status, err := h.Status(r.name)
		if err != nil {
			return nil, err
		}
		class := classOf(status)
		seen[class]++
		if seen[class] > keptVersions[class] && h.Standing(status) != Serving {
			surplus = append(surplus, r)
		}
	}
	return surplus, nil
}

// records returns the newest first.
func (s *Site) records() (records []*record, err error) {
	entries, err := os.ReadDir(s.recordDir(""))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, entry := range entries {
		r, err := s.readRecord(entry.Name())
		if err != nil {
			return nil, err
		}
		if r != nil {
			records = append(records, r)
		}
	}
	slices.SortFunc(records, func(a, b *record) int { return b.Installed.Compare(a.Installed) })
	return records, nil
}

func (s *Site) removeIfUnused(ctx context.Context, r *record) (removed bool, err error) {
	if used, err := s.InUse(ctx, r.name); err != nil || used {
		return false, err
	}
	if dir := s.Dir(r.name); exists(dir) {
		lock, err := openLocked(dir, os.O_RDONLY)
		if errors.Is(err, errLocked) { // by a task
			return false, nil
		}
		if err != nil {
			return false, err
		}
		defer lock.Close()
		digest, err := filetree.Digest(ctx, dir)
		if err != nil {
			return false, err
		}
		if digest != r.Files {
			s.warnf("%s has changed since it was installed, so it is kept until you delete it", dir)
			return false, nil
		}
	}
	s.note("delete the old version " + r.name)
	if r.Image != "" {
		if err := s.engine.Release(ctx, r.Image, container.Tag(s.Service, r.name)); err != nil {
			return false, err
		}
	}
	if err := s.removeDirectory(ctx, r.name); err != nil {
		return false, err
	}
	if r.HasSettings {
		if err := os.RemoveAll(s.OwnFile(r.name)); err != nil {
			return false, err
		}
	}
	return true, os.RemoveAll(s.recordDir(r.name))
}

// removeDirectory first moves the files away, so that an interruption leaves no partial version.
func (s *Site) removeDirectory(ctx context.Context, name string) error {
	if !exists(s.Dir(name)) {
		return nil
	}
	trash, err := s.NewDraft(ctx)
	if err != nil {
		return err
	}
	defer trash.Discard(ctx)
	return os.Rename(s.Dir(name), trash.Dir())
}
