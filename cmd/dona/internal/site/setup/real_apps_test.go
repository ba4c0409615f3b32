package setup

import (
	"encoding/json"
	"maps"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/envflags"
)

// siteSpecificFlag matches the flags for names, addresses and certificates.
var siteSpecificFlag = regexp.MustCompile(`--(acme-dir|domain|listen|redirect-listen|rehearse-url|service|sites) \S+`)

// generalFlags returns a program's other flags, from its drop-in and from the user's file.
func (m *fakeMachine) generalFlags(dropIn, variable, usersFile, usersVariable string) string {
	_, generated, _ := strings.Cut(m.text(dropIn), variable+"=")
	generated, _, _ = strings.Cut(generated, "\"\n")
	own, _ := envFile(m.text(usersFile)).words(usersVariable)
	flags := siteSpecificFlag.ReplaceAllString(generated+" "+strings.Join(own, " "), "")
	return strings.Join(strings.Fields(flags), " ")
}

func TestRealApplicationsHaveTheSettingsOfANewSite(t *testing.T) {
	const file = "../../../../../internal/testing/e2e/apps/testdata/setup.json"
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var tested map[string]string
	if err := json.Unmarshal(text, &tested); err != nil {
		t.Fatal(err)
	}

	m := newMachine(t)
	if err := os.Remove(m.path(hostConfig)); err != nil {
		t.Fatal(err)
	}
	m.setup(site("example.com"), "")
	generated := map[string]string{
		"run":   m.generalFlags(webFlags, envflags.Run, webEnv, "RUN_ARGS"),
		"proxy": m.generalFlags(proxyFlagsFile, envflags.Proxy, proxyEnv, "PROXY_ARGS"),
	}
	if !maps.Equal(tested, generated) {
		t.Errorf("update %s, and run make test-apps\nthe file has    %q\nsetup generates %q", file, tested, generated)
	}
}
