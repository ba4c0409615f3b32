package embedded

import "context"

// Skip makes every later write get a revision above the given one.
func (s *Store) Skip(ctx context.Context, revision uint64) error {
	b := s.backend
	b.adopting.Lock()
	defer b.adopting.Unlock()
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := b.unusable(); err != nil || revision <= b.cur.revision {
		return err
	}
	b.skipTo = revision
	if err := b.reserve(ctx, revision-b.cur.revision); err != nil {
		return err
	}
	next := *b.cur
	next.revision = max(next.revision, revision)
	b.cur, b.issued = &next, next.revision
	return nil
}
