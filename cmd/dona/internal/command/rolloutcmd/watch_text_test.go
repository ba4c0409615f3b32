package rolloutcmd

import (
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/dodona-project/dodona/internal/testing/sentencetest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestSentencesDoNotChangeTheExitCode(t *testing.T) {
	const (
		variant  = `cause: CAUSE_OTHER reason: "a" `
		rollout  = ` rollout {cause: CAUSE_OTHER reason: "b" analysis {name: "q" cause: CAUSE_OTHER detail: "c"} `
		promoted = variant + "state: STATE_SERVING outcome: OUTCOME_PROMOTED"
	)
	for first, want := range map[string]int{
		variant + "state: STATE_ROLLING_OUT" + rollout + `state: STATE_HOLDING alarm: "d" warnings: "e"}`:         0,
		variant + "state: STATE_ROLLING_OUT" + rollout + "state: STATE_PAUSED awaiting_approval: true}":           8,
		variant + "state: STATE_QUARANTINED outcome: OUTCOME_ROLLED_BACK" + rollout + "state: STATE_ROLLED_BACK}": 1,
		variant + "state: STATE_HELD outcome: OUTCOME_ABORTED" + rollout + "state: STATE_ABORTED}":                1,
		variant + "state: STATE_RETIRED outcome: OUTCOME_SUPERSEDED":                                              7,
	} {
		v := new(donav1.VariantStatus)
		if err := prototext.Unmarshal([]byte(first), v); err != nil {
			t.Fatal(err)
		}
		for seed := range sentencetest.Seeds {
			scrambled := prototext.Format(sentencetest.Scrambled(v, seed))
			if exit, stdout, stderr := watchScript(t, "--exit-on-approval", scrambled, promoted); exit != want {
				t.Errorf("exit %d, want %d, for %s\n%s%s", exit, want, scrambled, stdout, stderr)
			}
		}
	}
}
