package builtin_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/analysis"
	"github.com/dodona-project/dodona/plugins/external"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func TestAnalysisCommandsThatRunWithoutAddresses(t *testing.T) {
	dir := commandDir(t)
	h := startHostWith(t, plugins.Options{Catalog: dir})
	await(t, h, plugins.KindAnalysis, "exec")
	evaluate := func(script string, req *pluginv1.EvaluateRequest) string {
		script = strings.ReplaceAll(script, "NAME", "DONA_CHECK_CANARY_ADDRESSES")
		installScript(t, dir, script, external.Command{Name: "c", Networks: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}})
		req.Query = &donav1.AnalysisQuery{Name: "c", NoMaxValue: true, TimeoutMs: 60_000}
		m, err := analysis.New(h).Evaluate(t.Context(), "exec", req)
		return fmt.Sprintln(m.Verdict, m.Detail, err)
	}
	const fallback = "PASS exit code 0: 127.0.0.1:8001"
	for script, want := range map[string]string{
		"  # does not need $NAME\necho ran":                    "PASS exit code 0: ran",
		`echo ${NAME:-127.0.0.1:8001}`:                         fallback,
		`: "${NAME:=127.0.0.1:8001}"; echo $NAME`:              fallback,
		`NAME="${NAME:-127.0.0.1:8001}"; echo $NAME`:           fallback,
		"# loops over $NAME\nfor a in $NAME; do exit 2; done":  "MISSING",
		`echo "#"; for a in $NAME; do exit 2; done`:            "MISSING",
		`for a in ${NAME:-}; do exit 2; done`:                  "MISSING",
		`for a in ${NAME:-""}; do exit 2; done`:                "MISSING",
		`echo ${NAME:-none}; for a in $NAME; do exit 2; done`:  "MISSING",
		`for a in ${DONA_CHECK_OTHER:-$NAME}; do exit 2; done`: "MISSING",
	} {
		for _, addresses := range [][]string{nil, {"[::1]:2"}} { // none, and one outside the command's networks
			if got := evaluate(script, &pluginv1.EvaluateRequest{CanaryAddresses: addresses}); !strings.HasPrefix(got, "VERDICT_"+want) {
				t.Errorf("%s with addresses %q: got %q, want %q", script, addresses, got, want)
			}
		}
	}
	for script, want := range map[string]string{
		`echo ${NAME:-127.0.0.1:8001} $DONA_CHECK_TO`: "MISSING command c tests running endpoints",
		"# no $NAME\necho ${DONA_CHECK_TO:-now}":      "PASS",
	} {
		if got := evaluate(script, &pluginv1.EvaluateRequest{ReplayUntil: timestamppb.Now()}); !strings.HasPrefix(got, "VERDICT_"+want) {
			t.Errorf("replay of %s: got %q, want %q", script, got, want)
		}
	}
}
