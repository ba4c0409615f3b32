package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dodona-project/dodona/internal/client/cache"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/process/polling"
)

const (
	// saveEvery is the least time between two writes of a service's snapshot to disk:
	// a write costs what the snapshot weighs, not what changed.
	saveEvery = time.Second
	// restoreEvery is how often a failed write is repeated, and a snapshot is written again if its
	// file is gone. A denied caller that shares the directory deletes it.
	restoreEvery = 10 * time.Second
)

// saveSoon queues the held snapshot for the disk cache.
func (s *Service) saveSoon() {
	s.unsaved.Store(s.held.snapshot)
	select {
	case s.save <- struct{}{}:
	default:
	}
}

// keep writes the newest snapshot to disk, the first at once and the last when ctx
// ends, beside the watch: a slow disk delays no decision.
func (s *Service) keep(ctx context.Context) {
	defer s.flush()
	for {
		select {
		case <-s.save:
		case <-polling.Next(restoreEvery):
			if s.client.cache.isDefault() && s.unsaved.Load() == nil {
				continue
			}
		case <-ctx.Done():
			return
		}
		s.flush()
		if backoff.Sleep(ctx, saveEvery) != nil {
			return
		}
	}
}

// flush writes the queued snapshot, or the last one if its file is gone.
func (s *Service) flush() {
	s.saving.Lock()
	defer s.saving.Unlock()
	next, dir := s.unsaved.Swap(nil), s.client.cache.dir()
	if dir == nil {
		return
	}
	if next == nil && !dir.Has(s.name) {
		next = s.saved
	}
	if next == nil {
		return
	}
	first := s.saved == nil
	dir.LastWins = dir.LastWins || first // a higher version may be from a store that no longer exists
	err := dir.Save(next.Config(), time.Now())
	if err == nil {
		s.saved = next
	} else {
		s.unsaved.CompareAndSwap(nil, next) // or the last one written would replace a deleted file
	}
	if err == nil && first {
		notShared, revoked := s.denialRecords()
		err = errors.Join(dir.Lift(notShared), dir.Lift(revoked))
	}
	if err != nil {
		s.client.opts.Log.Warn("failed to cache the snapshot on disk", "service", s.name, "error", err)
	}
}

// startFromDisk begins with the snapshot that was kept last, until a host responds.
func (s *Service) startFromDisk(applyStale func()) {
	var saved time.Time
	if dir := s.client.cache.dir(); dir != nil {
		var err error
		saved, err = s.load(dir)
		if err != nil && !errors.Is(err, cache.ErrNone) {
			s.changed.Store(&watchStatus{disk: err, problem: s.changed.Load().problem})
			s.client.opts.Log.Warn("ignoring the cached snapshot", "service", s.name, "error", err)
		}
	}
	applyStale()
	if s.held.fromDisk {
		s.setCookieKey(s.held.snapshot.Config().GetCookieKey())
		s.changed.Store(&watchStatus{fromDisk: true, staleSince: saved, problem: s.changed.Load().problem})
		s.calls.Returns.Update(s.held.program)
		s.useStale()
		s.open()
	}
	s.calls.Starting.Store(false)
	s.tell()
}

// load makes the cached snapshot the held one, and returns when it was saved.
func (s *Service) load(dir *cache.Dir) (saved time.Time, err error) {
	switch notShared, revoked := s.denialRecords(); {
	case dir.Denies(revoked):
		s.setDenial("the client certificate was revoked when a host last responded")
		return saved, cache.ErrNone
	case dir.Denies(notShared):
		s.setDenial("it was not shared with the caller when a host last responded")
		return saved, cache.ErrNone
	}
	kept, err := dir.Load(s.name)
	if err != nil {
		return saved, err
	}
	if err := checkPlace(kept, s.client.opts.CallerRegion); err != nil {
		return saved, fmt.Errorf("snapshot file %s %w", kept.File, err)
	}
	program, err := s.compile(kept.Snapshot.Config())
	if err != nil {
		return saved, fmt.Errorf("snapshot file %s: %w", kept.File, err)
	}
	s.held = held{snapshot: kept.Snapshot, program: program, where: "file " + kept.File, fromDisk: true, provisional: s.client.cache.isDefault()}
	return kept.Saved, nil
}

// checkPlace rejects a snapshot that a host might not have given to a caller that declares region.
func checkPlace(kept *cache.Kept, region string) error {
	boundaries := kept.Snapshot.Config().GetBoundaries()
	own, defined := boundaries.GetByRegion()[region]
	switch {
	case boundaries == nil, boundaries.GetExempt(), boundaries.GetUnplaced(): // it is the same for every caller, or has no routes
		return nil
	case own != "" && own != boundaries.GetCaller():
		return fmt.Errorf("was saved outside boundary %s, which this caller's region is in", own)
	case kept.Region == nil, *kept.Region == region, defined && own == boundaries.GetCaller():
		return nil
	}
	return fmt.Errorf("was saved for region %q, and only a host can place a caller in region %q", *kept.Region, region)
}
