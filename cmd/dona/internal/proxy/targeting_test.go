package proxy

import (
	"net/http"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

func TestRulesSeeEveryLineOfAHeader(t *testing.T) {
	rule := &donav1.TargetingRule{Attribute: "groups", Operator: donav1.TargetingRule_OPERATOR_NOT_IN, Values: []string{"banned"}, Variant: "v2"}
	p, err := decide.Compile(&donav1.ConfigSnapshot{Endpoints: []*donav1.Endpoint{{Id: "a", Variant: "v2", LbWeight: 1}},
		Flags: []*donav1.FlagRule{{Flag: "f", Targeting: []*donav1.TargetingRule{rule}}}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	targeting := Targeting{Attributes: []Attribute{{Name: "groups", Source: Source{Name: "x-groups"}}}}
	for second, want := range map[string]string{"banned": "", "staff": "v2"} {
		req := targeting.request(&http.Request{Header: http.Header{"X-Groups": {"x", second}}})
		if res, err := p.EvaluateFlag("f", &req); err != nil || res.Variant != want {
			t.Errorf("x and %s: %+v, %v", second, res, err)
		}
	}
}
