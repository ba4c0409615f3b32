package apply

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const advisoryComparison = "{name: built-in comparison, provider: dona-compare, advisory: true}"

func TestAdvisoryComparisonSurvivesAnExport(t *testing.T) {
	const own = "{name: own, provider: exec}"
	for _, keys := range []string{
		"analysis: [" + own + ", " + advisoryComparison + "]",
		"gate: compare, analysis: [" + advisoryComparison + ", " + own + "]",
		"auto: true, analysis: [" + advisoryComparison + ", " + own + "]",
		"max_error: 5, analysis: [" + advisoryComparison + ", " + own + "]",
	} {
		s := newSpec()
		s.service, s.rollout = "web", parseTemplate(t, withRollout(keys))
		limited := strings.Contains(keys, "max_error")
		if !comparegate.SelectedAsAdvisory(s.rollout) || len(s.rollout.Analysis) != 2 {
			t.Errorf("%q gives the checks %v", keys, s.rollout.Analysis)
		}
		if limited == (s.rollout.MaxErrorPercent == comparegate.NoErrorLimit) {
			t.Errorf("%q gives the error limit %d", keys, s.rollout.MaxErrorPercent)
		}
		text := render(s.codec())
		if strings.Contains(text, "max_error") != limited || !proto.Equal(parseTemplate(t, text), s.rollout) {
			t.Errorf("%q is exported as\n%s", keys, text)
		}
	}
}

func TestAdvisoryComparisonRequiresADecidingCheck(t *testing.T) {
	for _, others := range []string{"", ", {name: own, provider: exec, advisory: true}"} {
		file := withRollout("analysis: [" + advisoryComparison + others + "]")
		reply, err := Validate(&donav1.ApplyRequest{Files: []*donav1.ServiceFile{{Name: "web.yaml", Content: file}}})
		if err != nil || len(reply.Problems) != 1 {
			t.Fatalf("%s gives %v, %v; want one problem", file, reply, err)
		}
		if message := reply.Problems[0].Message; !strings.Contains(message, "advisory") {
			t.Errorf("%s is rejected with %q", file, message)
		}
	}
}
