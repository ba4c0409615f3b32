package api_test

import (
	"testing"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestOnlyClientsWithPreviewsGetTheTarget(t *testing.T) {
	e := newEdge(t)
	e.register(endpoint(nil))
	watch := func(previews bool, held *donav1.ConfigSnapshot) donav1.ControlPlane_WatchConfigClient {
		return e.watch(&donav1.WatchConfigRequest{
			Service: "web", AcceptDelta: true, SupportsPreviews: previews,
			LastVersion: held.GetVersion(), LastChecksum: held.GetChecksum(),
		})
	}
	anyFrame := func(*donav1.ConfigSnapshot) bool { return true }
	compare := func(form donav1.ConfigSnapshot_Form, older, current donav1.ControlPlane_WatchConfigClient) *donav1.ConfigSnapshot {
		t.Helper()
		got := next(t, older, anyFrame)
		want := next(t, current, anyFrame)
		if want.Form != form || want.GetPreview().GetVariant() != "v2" {
			t.Fatalf("want a %s frame with a preview target, got %v", form, want)
		}
		want.Preview = nil
		if !proto.Equal(got, want) {
			t.Errorf("an older client got %v, want %v", got, want)
		}
		return want
	}

	older := watch(false, nil)
	current := watch(true, nil)
	next(t, older, endpoints(1))
	next(t, current, endpoints(1))
	if _, err := e.client.StartRollout(t.Context(), start(nil)); err != nil {
		t.Fatal(err)
	}
	held := compare(donav1.ConfigSnapshot_FORM_DELTA, older, current)
	compare(donav1.ConfigSnapshot_FORM_FULL, watch(false, nil), watch(true, nil))
	compare(donav1.ConfigSnapshot_FORM_UNCHANGED, watch(false, held), watch(true, held))
}
