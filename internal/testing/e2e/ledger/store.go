package ledger

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	"github.com/dodona-project/dodona/host/store/redis"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

const trustDomain = "dona.local"

// Verify checks the embedded store of a stopped host and returns its ledger.
func Verify(t *testing.T, h *systest.Host) (l *Ledger) {
	t.Helper()
	ViewEmbedded(t, h, func(tx store.ReadTx) { l = VerifyTx(t, tx) })
	return l
}

// VerifyTx is Verify for a store that is already open.
func VerifyTx(t *testing.T, tx store.ReadTx) *Ledger {
	t.Helper()
	l := replay(t, tx)
	l.compare(t, tx)
	return l
}

// ViewEmbedded reads a copy of a stopped host's store.
func ViewEmbedded(t *testing.T, h *systest.Host, read func(store.ReadTx)) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "copy")
	systest.Must(t, os.Mkdir(dir, 0o700))
	data, err := os.ReadFile(filepath.Join(h.DataDir, "store.db"))
	systest.Must(t, err)
	systest.Must(t, os.WriteFile(filepath.Join(dir, "store.db"), data, 0o600))
	s, err := embedded.Open(dir, embedded.Options{})
	systest.Must(t, err)
	defer s.Close()
	systest.Must(t, audit.New(trustDomain).Summarize(t.Context(), s, ""))
	systest.Must(t, s.View(t.Context(), func(tx store.ReadTx) error { read(tx); return nil }))
}

// ViewRedis reads a cluster on a Redis server. No host may be writing,
// because each read is a separate transaction.
func ViewRedis(t *testing.T, address, cluster string, read func(store.ReadTx)) {
	t.Helper()
	target, err := redis.ParseURL("redis://" + address)
	systest.Must(t, err)
	target.Cluster = cluster
	s, err := redis.Open(t.Context(), redis.Options{Target: target, Dir: t.TempDir() + "/view", CallTimeout: 10 * time.Second})
	systest.Must(t, err)
	defer s.Close()
	systest.Must(t, audit.New(trustDomain).Summarize(t.Context(), s, ""))
	read(separateReads{s})
}

// separateReads runs each read as a transaction, because Redis may retry a transaction
// and the checks cannot be repeated.
type separateReads struct{ s store.Store }

func view[T any](r separateReads, fn func(tx store.ReadTx) (T, error)) (v T, err error) {
	err = r.s.View(context.Background(), func(tx store.ReadTx) (err error) {
		v, err = fn(tx)
		return err
	})
	return v, err
}

func (r separateReads) Revision() uint64 {
	n, _ := view(r, func(tx store.ReadTx) (uint64, error) { return tx.Revision(), nil })
	return n
}

func (r separateReads) Now() time.Time {
	now, _ := view(r, func(tx store.ReadTx) (time.Time, error) { return tx.Now(), nil })
	return now
}

func (r separateReads) Get(key string) (store.Record, error) {
	return view(r, func(tx store.ReadTx) (store.Record, error) { return tx.Get(key) })
}

func (r separateReads) GetMany(keys ...string) ([]store.Record, error) {
	return view(r, func(tx store.ReadTx) ([]store.Record, error) { return tx.GetMany(keys...) })
}

func (r separateReads) Scan(index string, from, to uint64, limit int) ([]store.Entry, error) {
	return view(r, func(tx store.ReadTx) ([]store.Entry, error) { return tx.Scan(index, from, to, limit) })
}

func (r separateReads) ReadLog(log string, from uint64, limit int) ([]store.LogEntry, error) {
	return view(r, func(tx store.ReadTx) ([]store.LogEntry, error) { return tx.ReadLog(log, from, limit) })
}
