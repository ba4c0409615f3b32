package pluginadmin

import (
	"slices"
	"testing"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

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
