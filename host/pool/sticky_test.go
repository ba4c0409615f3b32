package pool

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/pool/ownership"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func TestSessionCountsSurviveTheRecord(t *testing.T) {
	id := func(digit string) string { return strings.Repeat(digit, 32) }
	record := &statev1.WorkerRuntime{Counters: ownership.PackCounters([]*controlplanev1.RuntimeCounter{
		{ProxyId: id("a"), Active: 1}, {ProxyId: id("b"), Sessions: 2}, {ProxyId: "odd", Sessions: 3}, {ProxyId: id("c"), Reserved: 1},
	})}
	if got := sessionCounts(record); !maps.Equal(got, map[string]uint32{id("b"): 2, "odd": 3}) {
		t.Errorf("got %v", got)
	}
	if n := ownership.InUse(record, id("b")); n != 0 {
		t.Errorf("sessions count as %d uses, which would delay a drain", n)
	}
}

func TestOrderBySessions(t *testing.T) {
	owned := []string{"dead1", "idle", "one", "dead2", "many"}
	orderBySessions(owned, []string{"dead1", "dead2"}, map[string]uint32{"one": 1, "many": 9})
	if want := []string{"dead1", "many", "one", "dead2", "idle"}; !slices.Equal(owned, want) {
		t.Errorf("got %v, want %v", owned, want)
	}
}
