package config

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
)

// The chart rejects host.config keys that are not in its list.
func TestHelmChartListsEverySetting(t *testing.T) {
	const path = "../../examples/deploy/helm/dodona/host-settings.txt"
	keys := slices.AppendSeq(slices.Collect(maps.Keys(otherNames)), maps.Keys(others))
	for _, s := range Settings() {
		keys = append(keys, s.Key)
	}
	for _, kind := range pluginKinds {
		keys = append(keys, "plugins."+kind)
	}
	slices.Sort(keys)
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if want := strings.Join(keys, "\n") + "\n"; string(text) != want {
		t.Errorf("%s must contain:\n%s", path, want)
	}
}
