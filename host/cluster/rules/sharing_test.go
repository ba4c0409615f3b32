package rules_test

import (
	"testing"

	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestRecoveredStoreAdmitsTheSameCallersOfADatabase(t *testing.T) {
	dir, live := t.TempDir(), memory(t)
	h := start(t, live, dir)
	edit(t, live).register("first", true)
	h.review()
	// Each store has the endpoint before the host compares its copy. The backup also has an older rule.
	expect := func(admitted bool) {
		t.Helper()
		empty, backup := memory(t), memory(t)
		edit(t, empty).register("first", true)
		edit(t, backup).register("first", true)
		must(t, edit(t, backup).plane.SetShared(t.Context(), "admin", &donav1.SetSharedServiceRequest{Service: "pay", Consumers: []string{"*"}}))
		for _, st := range []store.Store{empty, backup} {
			var access sharing.Access
			must(t, start(t, st, dir).store.View(t.Context(), func(tx store.ReadTx) (err error) {
				access, err = sharing.Load(tx, "pay")
				return err
			}))
			if access.Admits("blog") != admitted || access.Admits("other") {
				t.Errorf("the recovered service has %+v", access)
			}
		}
	}
	sharer := service.NewSharer(h.plane)
	must(t, sharer.ChangeConsumers(t.Context(), "admin", &donav1.ChangeConsumersRequest{Service: "pay", Add: []string{"blog"}}))
	expect(true)
	must(t, sharer.ChangeConsumers(t.Context(), "admin", &donav1.ChangeConsumersRequest{Service: "pay", Remove: []string{"blog"}}))
	expect(false)
	must(t, h.plane.SetShared(t.Context(), "admin", &donav1.SetSharedServiceRequest{Service: "pay", Delete: true}))
	expect(false)
}
