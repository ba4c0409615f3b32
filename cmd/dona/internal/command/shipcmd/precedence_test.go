package shipcmd

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/ship"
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

func TestOnlyTypedFieldsDecide(t *testing.T) {
	const (
		holding = `state: STATE_ROLLING_OUT cause: CAUSE_OTHER rollout {state: STATE_HOLDING `
		aborted = `state: STATE_RETIRED outcome: OUTCOME_ABORTED `
	)
	for status, want := range map[string]string{
		`state: STATE_HELD cause: CAUSE_OTHER reason: "waiting: its rollout has not started yet"`: "",
		`state: STATE_HELD cause: CAUSE_QUEUED`:                                                   "waits",
		`state: STATE_HELD cause: CAUSE_BLOCKED starting: true`:                                   "waits starting",
		`state: STATE_HELD outcome: OUTCOME_ROLLED_BACK cause: CAUSE_CRASHED_AT_STARTUP`:          "crashed",
		aborted + `cause: CAUSE_WITHDRAWN`:                                                        "withdrawn",
		aborted + `cause: CAUSE_OTHER reason: "a later dona ship requested v3"`:                   "rejected",
		holding + `typed_alarms {kind: KIND_DEFERRED}}`:                                           "deferred",
		holding + `alarm: "rollback of v2 is deferred until v1 can serve"}`:                       "",
	} {
		v := &donav1.VariantStatus{}
		if err := prototext.Unmarshal([]byte(status), v); err != nil {
			t.Fatal(err)
		}
		if got := conclusions(v); got != want {
			t.Errorf("got %q, want %q, for %v", got, want, v)
		}
	}
}
