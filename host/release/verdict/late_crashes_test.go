package verdict

import (
	"slices"
	"testing"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func TestWhichLateCrashesAreRepeated(t *testing.T) {
	promotion := time.Unix(1_800_000_000, 0)
	crash := func(variant, endpoint string, after time.Duration) *statev1.Crash {
		return &statev1.Crash{Variant: variant, EndpointId: endpoint, AtMs: promotion.Add(after).UnixMilli()}
	}
	lost := func(after time.Duration) *statev1.Crash {
		c := crash("v2", "a", after)
		c.InstanceId = 7
		return c
	}
	type log = []*statev1.Crash
	const minute = time.Minute
	for name, c := range map[string]struct {
		log                  log
		count                uint32
		repeated, incomplete bool
	}{
		"once":                 {log: log{crash("v2", "a", minute)}, count: 1},
		"twice":                {log: log{crash("v2", "a", minute), crash("v2", "a", 50*minute)}, count: 2, repeated: true},
		"hours apart":          {log: log{crash("v2", "a", minute), crash("v2", "a", 90*minute)}, count: 2},
		"once in the steps":    {log: log{crash("v2", "a", -minute), crash("v2", "a", minute)}, count: 1},
		"a fleet restarts":     {log: log{crash("v2", "a", minute), crash("v2", "b", 2*minute), crash("v2", "c", 3*minute)}, count: 3},
		"lost connections":     {log: log{lost(minute), lost(2 * minute)}},
		"another variant":      {log: log{crash("v3", "a", minute), crash("v3", "a", 2*minute)}},
		"a dependency fails":   {log: log{crash("v2", "a", minute), crash("v1", "o", minute+time.Second), crash("v2", "a", 5*minute)}, count: 1},
		"the old one, later":   {log: log{crash("v2", "a", minute), crash("v1", "o", 3*minute), crash("v2", "a", 5*minute)}, count: 2, repeated: true},
		"more than are logged": {log: slices.Repeat(log{crash("v2", "a", minute)}, MaxLoggedCrashes), count: MaxLoggedCrashes, repeated: true, incomplete: true},
	} {
		got := CrashesSince(&statev1.Crashes{Crashes: c.log}, "v2", []string{"v1"}, promotion, 5*time.Second)
		if got.Count != c.count || got.Repeated.IsZero() == c.repeated || got.Incomplete != c.incomplete {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}
