package comparison

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestOnlyOneUsersFewRejectionsAreOrdinary(t *testing.T) {
	// Each draw is a visitor's turn on the canary, as a new client. It has six normal responses and
	// those listed.
	type draw struct{ visitor, codes string }
	typos := []draw{{"a", "403 403 403"}, {"a", "403 403"}}
	for name, c := range map[string]struct {
		draws    []draw
		saves    string // see play
		ordinary bool
	}{
		"wrong passwords":  {draws: typos, ordinary: true},
		"invalid forms":    {draws: []draw{{"a", "422 422 422"}, {"a", "422 422"}}, ordinary: true},
		"two users":        {draws: []draw{{"a", "403 403 403"}, {"b", "403 403"}}},
		"ten rejections":   {draws: []draw{{"a", strings.Repeat("403 ", 5)}, {"a", strings.Repeat("403 ", 5)}}},
		"server errors":    {draws: []draw{{"a", "500 500 500"}, {"a", "500 500"}}},
		"another symptom":  {draws: []draw{{"a", "403 403 403 302 302"}, {"a", "403 403 302 302"}}},
		"works on stable":  {draws: typos, saves: "a:v2:403 " + strings.Repeat("a:v1:200 ", 5)},
		"also a lost save": {draws: typos, saves: "a:v1:200 a:v2:404"},
	} {
		r := NewRecorder(nil)
		visit := func(client uint32, d draw) {
			for code := range strings.FieldsSeq(strings.Repeat("200 ", 6) + d.codes) {
				one := call(client, "GET /", classify.Code(code))
				one.Code, one.Sample = code, &donav1.CallSample{Visitor: classify.Hash(d.visitor)}
				r.Add([]Call{one}, start)
			}
		}
		for i := range uint32(6) {
			visit(2*i+2, draw{visitor: "a"})
		}
		for i, d := range c.draws {
			visit(uint32(2*i+1), d)
		}
		if c.saves != "" {
			play(r, "GET /", strings.Repeat("a:v2:200 ", 6))
			play(r, "POST /save", c.saves)
		}
		if a := Assess(r.Summary(start), 50, "v1"); a.Concern != Possible || a.Ordinary != c.ordinary {
			t.Errorf("%s: got %+v, want a possible difference with Ordinary %t", name, a, c.ordinary)
		}
	}
}
