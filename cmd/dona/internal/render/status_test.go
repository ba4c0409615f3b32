package render

import (
	"regexp"
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestStatusTellsStartingFromDraining(t *testing.T) {
	reply := &donav1.StatusReply{
		Config:            &donav1.ConfigSnapshot{Service: "web", Endpoints: []*donav1.Endpoint{{Id: "old", Variant: "v1"}}},
		StartingEndpoints: []*donav1.Endpoint{{Id: "new", Variant: "v2"}},
	}
	got := strings.Join(Style{}.Status(reply), "\n")
	if !regexp.MustCompile(`(?m)^old .* draining\nnew .* starting$`).MatchString(got) {
		t.Errorf("want one draining and one starting endpoint in:\n%s", got)
	}
}

func TestBlockCountsCrashesAndStreams(t *testing.T) {
	for n, want := range map[uint32]string{1: "1 open stream, 1 crash\n", 2: "2 open streams, 2 crashes\n"} {
		st := &donav1.RolloutStatus{CanaryCrashes: n, CanaryStreams: uint64(n)}
		got := strings.Join(Style{}.Block(Rollout{Status: st}), "\n") + "\n"
		if !strings.Contains(got, want) {
			t.Errorf("want %q in:\n%s", want, got)
		}
	}
}
