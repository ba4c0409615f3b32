package host

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/plugins/probe"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func TestPersistentlyInconclusiveProbeRaisesAnAlarm(t *testing.T) {
	var tracked inconclusive
	key, now := checkedTarget{probe: "redis", target: "cache:6379"}, time.Now()
	for range 4 {
		if got := tracked.alarms(now); got != nil {
			t.Fatalf("early alarm: %q", got)
		}
		now = now.Add(10 * time.Second)
		tracked.observe(key, probe.Observation{Result: controlplanev1.HealthObservation_RESULT_INCONCLUSIVE, Detail: "WRONGPASS"}, now)
	}
	if got := tracked.alarms(now); len(got) != 1 || !strings.Contains(got[0], "cache:6379: WRONGPASS") {
		t.Errorf("after 30 s: %q", got)
	}
	if got := tracked.alarms(now.Add(2 * streakKept)); got != nil {
		t.Errorf("after the target left: %q", got)
	}
	tracked.observe(key, probe.Observation{Result: controlplanev1.HealthObservation_RESULT_FAILURE}, now)
	if got := tracked.alarms(now); got != nil {
		t.Errorf("after a result: %q", got)
	}
}

func TestPluginSkew(t *testing.T) {
	with := func(version string) *statev1.HostPlugins {
		return &statev1.HostPlugins{Plugins: []*statev1.HostPlugin{{Kind: "probe", Name: "x", Version: version}}}
	}
	if got := pluginSkew(map[string]*statev1.HostPlugins{"a": with("1.0.0"), "b": with("1.0.0")}); got != nil {
		t.Errorf("equal hosts: %q", got)
	}
	got := pluginSkew(map[string]*statev1.HostPlugins{"a": with("1.0.0"), "b": with("2.0.0"), "c": {}})
	if want := []string{"probe/x is 1.0.0 on a, 2.0.0 on b, missing on c"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
