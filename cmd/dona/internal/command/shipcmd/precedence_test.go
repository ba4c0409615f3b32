package shipcmd

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/ship"
	"github.com/dodona-project/dodona/internal/oldtext/oldtexttest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// conclusions lists what dona ship concludes from a status. That selects the unit to stop and the exit code.
func conclusions(v *donav1.VariantStatus) string {
	var all []string
	for _, c := range []struct {
		name  string
		holds bool
	}{
		{"waits", awaitsRollout(v)},
		{"starting", v.Starting},
		{"crashed", ship.FailedAsFirst(v)},
		{"withdrawn", ship.Withdrawn(v)},
		{"rejected", ship.History{Stable: "v1"}.Standing(v) == ship.Rejected},
		{"deferred", render.Deferred(v.Rollout)},
	} {
		if c.holds {
			all = append(all, c.name)
		}
	}
	return strings.Join(all, " ")
}

func TestSentencesOfACurrentHostDecideNothing(t *testing.T) {
	const holding = `state: STATE_ROLLING_OUT reason: "it is the canary" rollout {state: STATE_HOLDING `
	for fromOlderHost, want := range map[string]string{
		`state: STATE_HELD reason: "no rollout is planned"`:                                                         "",
		`state: STATE_HELD reason: "waiting: its rollout has not started yet"`:                                      "waits",
		`state: STATE_HELD reason: "waiting: a deployment runs; endpoint e is not healthy yet: status 503"`:         "waits starting",
		`state: STATE_HELD outcome: OUTCOME_ROLLED_BACK reason: "it crashed at startup: exit status 1"`:             "crashed",
		`state: STATE_RETIRED outcome: OUTCOME_ABORTED reason: "a later dona ship requested v3"`:                    "withdrawn",
		`state: STATE_HELD outcome: OUTCOME_ABORTED reason: "x" rollout {reason: "a later dona ship requested v3"}`: "withdrawn",
		`state: STATE_RETIRED outcome: OUTCOME_ABORTED reason: "x" rollout {reason: "aborted by an operator"}`:      "rejected",
		holding + `alarm: "rollback of v2 is deferred until v1 can serve"}`:                                         "deferred",
		holding + `alarm: "rollout of v2 exceeded its progress deadline of 10m0s"}`:                                 "",
	} {
		v := &donav1.VariantStatus{}
		if err := prototext.Unmarshal([]byte(fromOlderHost), v); err != nil {
			t.Fatal(err)
		}
		if v = oldtexttest.Received(v); conclusions(v) != want {
			t.Errorf("got %q, want %q, for %v", conclusions(v), want, v)
		}
		for seed := range oldtexttest.Seeds {
			if scrambled := oldtexttest.Received(oldtexttest.Scrambled(v, seed)); conclusions(scrambled) != want {
				t.Errorf("got %q, want %q, for %v", conclusions(scrambled), want, scrambled)
			}
		}
	}
}
