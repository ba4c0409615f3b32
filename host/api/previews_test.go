package api_test

import (
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestEveryFrameHasThePreviewTarget(t *testing.T) {
	e := newEdge(t)
	e.register(endpoint(nil))
	watch := func(held *donav1.ConfigSnapshot) donav1.ControlPlane_WatchConfigClient {
		return e.watch(&donav1.WatchConfigRequest{Service: "web", AcceptDelta: true, LastVersion: held.GetVersion(), LastChecksum: held.GetChecksum()})
	}
	expect := func(form donav1.ConfigSnapshot_Form, stream donav1.ControlPlane_WatchConfigClient) *donav1.ConfigSnapshot {
		t.Helper()
		got := next(t, stream, func(*donav1.ConfigSnapshot) bool { return true })
		if got.Form != form || got.GetPreview().GetVariant() != "v2" {
			t.Fatalf("want a %s frame with a preview target, got %v", form, got)
		}
		return got
	}

	first := watch(nil)
	next(t, first, endpoints(1))
	if _, err := e.client.StartRollout(t.Context(), start(nil)); err != nil {
		t.Fatal(err)
	}
	held := expect(donav1.ConfigSnapshot_FORM_DELTA, first)
	expect(donav1.ConfigSnapshot_FORM_FULL, watch(nil))
	expect(donav1.ConfigSnapshot_FORM_UNCHANGED, watch(held))
}
