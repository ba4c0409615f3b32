package redis

import (
	"context"
	"time"
)

// Skip makes every later write of any host get a revision above the given one.
func (s *Store) Skip(ctx context.Context, revision uint64) error {
	b := s.backend
	l, err := b.await(ctx, time.Now().Add(b.patience()))
	if err != nil {
		return err
	}
	var r reply
	err = b.call(func(ctx context.Context) (err error) {
		r, err = run(ctx, l.client, skipScript, []string{b.keys.meta}, []any{l.whose, b.field, digits(revision)})
		return err
	})
	if err != nil {
		return explain(err)
	}
	if r.status != "OK" {
		return errMoved
	}
	return nil
}
