package service_test

import (
	"net/netip"
	"testing"

	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// withoutMTLS returns the snapshot that a caller without mTLS gets.
func (w *world) withoutMTLS() (config *donav1.ConfigSnapshot) {
	w.view(func(tx store.ReadTx) error {
		built, err := w.plane.Source().Build(tx, "web", nil)
		if err != nil {
			return err
		}
		if view := built.Views[service.PlaintextView(service.CallerView("", netip.Addr{}))(built)]; view != nil {
			built = view
		}
		config = built.Full.(*donav1.ConfigSnapshot)
		return nil
	})
	return config
}

func TestCallerWithoutMTLSStaysOnThePlaintextVersion(t *testing.T) {
	w := newWorld(t)
	weigh := func(weights ...*donav1.VariantWeight) {
		w.update(func(tx store.Tx) error { return w.plane.PutWeights(tx, "web", weights, "r1") })
	}
	expect := func(when, want string) {
		t.Helper()
		if got := reachable(w.withoutMTLS()); got != want {
			t.Errorf("%s, it can reach %q, want %q", when, got, want)
		}
	}
	w.register(instance("old", "v1", ""))
	w.register(instance("new", "v2", "mtls"))
	w.register(instance("silent", "v2", "mtls"))
	w.end("silent")
	weigh(&donav1.VariantWeight{Variant: "v2", Weight: 50, UnderAnalysis: true}, &donav1.VariantWeight{Variant: "v1", Weight: 50})
	expect("during the rollout", "old")
	if got := reachable(w.build(nil).Config); got != "new old silent" {
		t.Errorf("other callers can reach %q", got)
	}

	weigh(&donav1.VariantWeight{Variant: "v2", Weight: 100}, &donav1.VariantWeight{Variant: "v1", Standby: true})
	expect("with a standby", "old")
	if weights := w.withoutMTLS().Weights; weights[1].Weight != 100 {
		t.Errorf("with a standby, its weights are %v", weights)
	}
	weigh(&donav1.VariantWeight{Variant: "v2", Weight: 100}, &donav1.VariantWeight{Variant: "v1"})
	if weights := w.withoutMTLS().Weights; weights[0].Weight != 100 {
		t.Errorf("it uses a withdrawn version: %v", weights)
	}

	weigh(&donav1.VariantWeight{Variant: "v2", Weight: 50}, &donav1.VariantWeight{Variant: "v1", Weight: 50})
	must(t, w.allowPlaintext(true))
	expect("once plaintext is allowed", "new old silent")
}
