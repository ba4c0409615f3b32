package store_test

import (
	"cmp"
	"testing"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
)

func TestTryDiscardsItsWrites(t *testing.T) {
	st := embedded.OpenMemory(embedded.Options{})
	t.Cleanup(func() { _ = st.Close() })
	if err := st.Update(t.Context(), store.Soft, func(tx store.Tx) error { return tx.Put("key", []byte("stored")) }); err != nil {
		t.Fatal(err)
	}
	expect := func(tx store.ReadTx, want string) error {
		r, err := tx.Get("key")
		if err == nil && string(r.Value) != want {
			t.Errorf("read %q, want %q", r.Value, want)
		}
		return err
	}
	attempt := func(tx store.Tx) error {
		return cmp.Or(expect(tx, "stored"), tx.Put("key", []byte("tried")), expect(tx, "tried"))
	}
	err := st.View(t.Context(), func(tx store.ReadTx) error {
		return cmp.Or(store.Try(tx, attempt), store.Try(tx, attempt), expect(tx, "stored"))
	})
	if err != nil {
		t.Fatal(err)
	}
}
