//go:build compat

package compat

import (
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/process/buildinfo"
	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/internal/text/semver"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// version is a release or the working tree, with the directories of its programs and its source.
type version struct{ name, dir, source string }

var (
	current = version{name: "current", dir: os.Getenv("COMPAT_CURRENT"), source: "../../.."}

	// released is the release that .ci/compat has built: the previous one, except when it saves another's data.
	released = version{name: os.Getenv("COMPAT_RELEASE"), dir: os.Getenv("COMPAT_PROGRAMS"), source: os.Getenv("COMPAT_SOURCE")}
)

func TestMain(m *testing.M) {
	if released.name == "" {
		log.Fatal("COMPAT_RELEASE is not set; run make compat")
	}
	shell.Main(m)
}

func (v version) program(name string) string { return filepath.Join(v.dir, name) }

// requiredActions changes the previous release's pages as the required actions in CHANGELOG.md tell
// its users to. Give each pair of old and new text a comment that quotes its action.
var requiredActions = strings.NewReplacer(
	// "Give Redis and Valkey a password, or turn protected mode off."
	"redis-server --bind 127.0.0.1 --port {port}", "redis-server --bind 127.0.0.1 --protected-mode no --port {port}",
)

// page returns a page of the version's manual.
func (v version) page(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(v.source, name))
	must(t, err)
	if v == current {
		return string(text)
	}
	return requiredActions.Replace(string(text))
}

// A release is the version number of one.
type release string

// releases returns every release, oldest first.
func releases(t *testing.T) (all []release) {
	t.Helper()
	table, err := os.ReadFile("testdata/releases.txt")
	must(t, err)
	for line := range strings.Lines(string(table)) {
		if name, _, _ := strings.Cut(line, " "); name != "#" {
			all = append(all, release(name))
		}
	}
	return all
}

// since reports whether r is that release or a later one.
func (r release) since(first string) bool {
	own, ownValid := semver.Parse(string(r))
	other, otherValid := semver.Parse(first)
	if !ownValid || !otherValid {
		panic(fmt.Sprintf("cannot compare the versions %q and %q", r, first))
	}
	return own.Compare(&other) >= 0
}

// TestDevelopmentVersion checks that a build without version control data reports one
// development version everywhere, and that it sorts after the previous release.
func TestDevelopmentVersion(t *testing.T) {
	t.Parallel()
	want := strings.TrimSuffix(buildinfo.Source, "-dev") + "-dev"
	if release(released.name).since(want) {
		t.Errorf("%s does not sort after release %s", want, released.name)
	}
	d := newDeployment(t, current, "embedded")
	for _, program := range []string{"dona", "dona-host", "proxy-gateway"} {
		out, err := d.Run(current.program(program), "--version")
		must(t, err)
		if got := strings.Fields(string(out)); len(got) < 2 || got[1] != "v"+want {
			t.Errorf("%s --version printed %q, want v%s", program, out, want)
		}
	}
	d.startHost(current)
	if got := query(d, &donav1.HostStatus{}, "store info").GetVersion(); got != want {
		t.Errorf("the host reports version %s, want %s", got, want)
	}
	systest.Within(t, patience, func() error { // a plugin's version is unknown until it has started
		list := query(d, &donav1.ListPluginsReply{}, "plugin list").GetPlugins()
		if !slices.ContainsFunc(list, func(p *donav1.PluginStatus) bool { return p.GetVersion() == want }) {
			return fmt.Errorf("no built-in plugin has version %s: %v", want, list)
		}
		return nil
	})
}
