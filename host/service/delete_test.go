package service_test

import (
	"fmt"
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

func TestHeadDropsStaleCells(t *testing.T) {
	w, advance := newWorldWithClock(t)
	w.register(beat("stable", "base", "eu"))
	for i := range 10 {
		advance(40 * time.Minute)
		w.register(beat("canary", fmt.Sprint("v", i), "eu"))
		w.end("canary")
	}
	var head statev1.ServiceHead
	w.view(func(tx store.ReadTx) error { _, err := store.Load(tx, "svc/web/head", &head); return err })
	var variants []string
	for _, c := range head.Cells {
		variants = append(variants, c.Variant)
	}
	if got := fmt.Sprint(variants); got != "[base v8 v9]" {
		t.Errorf("the head has cells for %s", got)
	}
}

func TestTombstonesAreReclaimed(t *testing.T) {
	w, advance := newWorldWithClock(t)
	create := func(name string) error { return w.setFlag(&donav1.FlagRule{Service: name, Flag: "f"}) }
	w.update(func(tx store.Tx) error {
		return store.Save(tx, "services", &statev1.ServiceList{Count: limits.Services - 1})
	})
	for _, name := range []string{"a", "b", "b", "c"} {
		if err := create(name); err != nil {
			t.Fatalf("%s, in the last slot: %v", name, err)
		}
		if err := create("extra"); !refusal.Is(err, refusal.Exhausted) {
			t.Fatalf("over the limit: %v", err)
		}
		w.update(func(tx store.Tx) error { return w.plane.Delete(tx, name) })
	}
	for want := range 2 {
		advance(13 * time.Hour)
		if n, err := w.plane.Collect(t.Context()); n != want || err != nil {
			t.Errorf("collected %d, want %d: %v", n, want, err)
		}
	}
}
