package placeholder

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func TestExpand(t *testing.T) {
	start := time.Unix(1_700_000_000, 0)
	values := Values(&pluginv1.EvaluateRequest{
		Service: "web", CanaryVariant: "v2", StableVariant: "v1", StepStartedAt: timestamppb.New(start), CanaryAddresses: []string{"a:1", "[::1]:2"},
	}, start.Add(89500*time.Millisecond))
	const logQL = `{app="web"} | line_format "{{if .a}}{{.a | upper}}{{ else }}{{__line__}}{{end}}"`
	for _, c := range []struct{ text, want, unknown string }{
		{`errs{variant="{{canary}}",job="{{ service }}"}[{{elapsed}}]`, `errs{variant="v2",job="web"}[90s]`, ""},
		{`{{from}} {{to_ms}} {{from_rfc3339}}`, `1700000000 1700000089500 2023-11-14T22:13:20Z`, ""},
		{`{{canary_address}};{{canary_addresses}};{{stable_address}}`, `a:1;a:1 [::1]:2;`, ""},
		{`{"a":{"b":{{elapsed_seconds}}}}`, `{"a":{"b":90}}`, ""},
		{`\{{canary}} \{{other}} \{{2}`, `{{canary}} {{other}} \{{2}`, ""},
		{logQL, logQL, ""},
		{`{{Canary}} {{stable}}`, `{{Canary}} v1`, "{{Canary}}"},
		{`{{ args.service-name }}`, `{{ args.service-name }}`, "{{args.service-name}}"},
	} {
		got, err := Expand(c.text, values, nil)
		if got != c.want || (err != nil) != (c.unknown != "") || err != nil && !strings.Contains(err.Error(), c.unknown) {
			t.Errorf("%s: got %s, %v; want %s", c.text, got, err, c.want)
		}
	}
	if got, _ := Expand("a{{canary}}", values, strings.ToUpper); got != "aV2" {
		t.Errorf("with an escape function: %s", got)
	}
	if got := Values(&pluginv1.EvaluateRequest{StepStartedAt: timestamppb.New(start)}, start)["elapsed"]; got != "1s" {
		t.Errorf("elapsed at the start is %s", got)
	}
}
