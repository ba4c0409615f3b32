package redis

import (
	"cmp"
	"context"
	"time"

	"github.com/dodona-project/dodona/host/store"
)

// RaiseFormat records [store.Format] on the server. Hosts that support only earlier formats then
// stop using it. A failover can undo that, which [store.Info] shows.
func (s *Store) RaiseFormat(ctx context.Context) error {
	b := s.backend
	l, err := b.await(ctx, time.Now().Add(b.patience()))
	if err != nil {
		return err
	}
	err = b.call(func(ctx context.Context) error {
		return raiseScript.Run(ctx, l.client, []string{b.keys.meta}, b.Info().Format, store.Format).Err()
	})
	if err != nil {
		return explain(err)
	}
	return b.look(ctx)
}

// formatToAdopt keeps the format of the adopted data, or else the one that the lost data had, so
// that an adoption during an upgrade locks no host out.
func (b *backend) formatToAdopt(f found) uint64 {
	if f.Format >= 1 && f.Format <= store.Format {
		return f.Format
	}
	return uint64(cmp.Or(b.Info().Format, store.Format))
}
