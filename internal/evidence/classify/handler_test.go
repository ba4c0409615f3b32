package classify

import (
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestHandlerIgnoresNoise(t *testing.T) {
	want := Handler("_task=mail&_action=send")
	for _, noise := range []string{"_=1700000000", "_rsc=acgkz", "_token=3f9a1c7e55d2", "_id=7", "_nonce=KqXzPmLw", "page=two", "_x=%zz"} {
		if got := Handler("_action=send&" + noise + "&_task=mail"); got != want {
			t.Errorf("%s selects a handler", noise)
		}
	}
	if want == Handler("_task=mail&_action=move") {
		t.Error("two actions have the same handler")
	}
}

func TestAcceptedPageCoversItsHandlers(t *testing.T) {
	const route = "POST /index.php"
	sample := &donav1.CallSample{Route: route, Query: 5, Handler: 7}
	for page, want := range map[string]bool{route: true, Page(route, 5): true, Page(route, 12): true, Page(route, 13): false} {
		if got := CoversSample([]string{"denied:" + page}, Denied, sample); got != want {
			t.Errorf("%s: got %t", page, got)
		}
	}
}
