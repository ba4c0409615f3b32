//go:build compat

package compat

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host"
	"github.com/dodona-project/dodona/internal/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/shared/semver"
)

// version is a release or the working tree, with the directories of its programs and its source.
type version struct {
	name, dir, source string
	skipped           bool // this run has neither its programs nor its source
}

var current = version{name: "current", dir: os.Getenv("COMPAT_CURRENT"), source: "../../.."}

func (v version) program(name string) string { return filepath.Join(v.dir, name) }

// releases returns every release, oldest first.
func releases(t *testing.T) (all []version) {
	t.Helper()
	for release := range strings.FieldsSeq(os.Getenv("COMPAT_RELEASES")) {
		name, commit, _ := strings.Cut(release, "=")
		all = append(all, version{
			name:    name,
			dir:     filepath.Join(os.Getenv("COMPAT_BUILDS"), commit, "bin"),
			source:  filepath.Join(os.Getenv("COMPAT_SOURCES"), commit),
			skipped: !strings.Contains(os.Getenv("COMPAT_SELECTED"), commit),
		})
	}
	if len(all) == 0 {
		t.Fatal("COMPAT_RELEASES is not set; run make compat")
	}
	return all
}

// builtReleases returns the releases whose programs this run can start.
func builtReleases(t *testing.T) []version {
	t.Helper()
	return slices.DeleteFunc(releases(t), func(v version) bool { return v.skipped })
}

// eachRelease runs test for every built release, in parallel with all other tests.
func eachRelease(t *testing.T, test func(t *testing.T, released version)) {
	eachReleaseIf(t, func(version) bool { return true }, test)
}

// before030 selects the releases without flag history, long lists, SOCKS4, automatic
// rollouts, cluster plugins and sticky cookies.
func before030(v version) bool { return v.name == "0.1.0" || v.name == "0.2.0" }

// since040 selects the releases with the compare gate, replays and dona setup.
func since040(v version) bool { return !before030(v) && v.name != "0.3.0" }

// since050 selects the releases with rehearsals, and with several sites on one machine.
func since050(v version) bool { return since040(v) && v.name != "0.4.0" }

// since060 selects the releases with bakes, accept lists and pictures.
func since060(v version) bool { return since050(v) && v.name != "0.5.0" }

// since070 selects the releases with tests of routes, uncaught errors and dona ship.
func since070(v version) bool { return since060(v) && v.name != "0.6.0" }

// since080 selects the releases with checks after the promotion, persistent paths and workers.
func since080(v version) bool { return since070(v) && v.name != "0.7.0" }

// eachReleaseIf is eachRelease for the selected releases.
func eachReleaseIf(t *testing.T, selected func(version) bool, test func(t *testing.T, released version)) {
	t.Parallel()
	for _, released := range releases(t) {
		if !selected(released) {
			continue
		}
		t.Run(released.name, func(t *testing.T) {
			if released.skipped {
				t.Skip("requires an older release (run make compat RELEASES=all)")
			}
			t.Parallel()
			test(t, released)
		})
	}
}

// TestDevelopmentVersion checks that a build without version control data reports one
// development version everywhere, and that it sorts after every release.
func TestDevelopmentVersion(t *testing.T) {
	t.Parallel()
	want := strings.TrimSuffix(host.Version, "-dev") + "-dev"
	development, _ := semver.Parse(want)
	for _, released := range releases(t) {
		if v, ok := semver.Parse(released.name); !ok || development.Compare(&v) <= 0 {
			t.Errorf("%s does not sort after release %s", want, released.name)
		}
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
