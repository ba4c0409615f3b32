//go:build linux

package apps

import (
	"encoding/json"
	"fmt"
	"os"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// setupSettings are those that dona setup generates for a new site, apart from names, addresses and
// certificates. A test in the package setup compares them with its output.
type setupSettings struct {
	RunFlags   string `json:"run"`
	ProxyFlags string `json:"proxy"`
}

func readSetupSettings(t *testing.T) (settings setupSettings) {
	text, err := os.ReadFile("testdata/setup.json")
	systest.Must(t, err)
	systest.Must(t, json.Unmarshal(text, &settings))
	return settings
}

// startHost starts a host with mTLS. pluginSettings has more keys of plugins, in YAML's flow style.
func startHost(t *testing.T, pluginSettings string) *systest.Cluster {
	return systest.New(t, systest.Programs(t)).StartClusterOn(nil, hostSettings(pluginSettings), "host")
}

func hostSettings(pluginSettings string) string {
	return fmt.Sprintf("plugins: {%s}", pluginSettings)
}
