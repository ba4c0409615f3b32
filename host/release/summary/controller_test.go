package summary

import (
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestControllerLearnsAboutTheVersionThatServes(t *testing.T) {
	for state, want := range map[donav1.RolloutStatus_State]string{
		progressing: "v2: POST /save fails on v2 for 4 users",
		rolledBack:  "v2: POST /save fails on v2 for 4 users",
		promoted:    "v3: v3 is live, and replaces v2, on which POST /save failed",
	} {
		if s := ForController(releaseOfFix(state)); s.Variant+": "+s.Headline != want {
			t.Errorf("%s: got %v, want %q", state, s, want)
		}
	}
}
