package variants

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/testing/sentencetest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func TestAlertsComeFromTheStoredFacts(t *testing.T) {
	const route, difference = "POST /it's", "failure:POST /it's"
	r := release{reads: "v1"}
	r.Variant, r.Earlier = "v2", []string{"v1"}
	warning := route + " keeps failing on v2; users affected: 3" + r.advice("web", difference)
	concern := func(goBack *string) []*statev1.Concern {
		return []*statev1.Concern{{Kind: statev1.Concern_KIND_ROUTE, Warning: warning, Variant: "v2", Subject: route, Difference: difference, GoBack: goBack}}
	}
	expect := func(name string, s *statev1.Suspicions, goBack string) {
		t.Helper()
		want := &donav1.Alert{Kind: donav1.Alert_KIND_ROUTE_FAILING, Text: s.Warnings[0], Variant: "v2", Route: route, Difference: difference, GoBack: goBack}
		if got := Suspected(&statev1.VariantHistory{Suspicions: s}); len(got) != 1 || !proto.Equal(got[0], want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
	for want, goBack := range map[string]*string{"v1": new("v1"), "": nil} {
		current := suspicions{&statev1.Suspicions{}}
		current.add(concern(goBack)...)
		expect("current", current.Suspicions, want)
		for seed := range sentencetest.Seeds {
			expect("with other sentences", sentencetest.Scrambled(current.Suspicions, seed), want)
		}
	}
}
