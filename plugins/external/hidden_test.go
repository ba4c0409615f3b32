//go:build linux

package external_test

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/lock"
	"github.com/dodona-project/dodona/plugins/restrict"
)

func requireLandlock(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	if restrict.LandlockVersion() < 2 {
		t.Skip("requires Landlock version 2")
	}
}

// createFiles returns a directory with these files, each of which contains its name.
func createFiles(t *testing.T, names ...string) string {
	root := t.TempDir()
	for _, name := range names {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(root, name)), 0o700))
		must(t, os.WriteFile(filepath.Join(root, name), []byte(name), 0o600))
	}
	return root
}

func TestHiddenFiles(t *testing.T) {
	requireLandlock(t)
	root := createFiles(t, "data/store", "data/ca/key", "data/ca/bundle", "data/plugins/table", "etc/key", "etc/other", "state/key", "work/a/file", "work/b/file")
	at := func(name string) string { return filepath.Join(root, name) }
	must(t, os.Symlink(at("state/key"), at("data/ca/linked")))
	must(t, os.Symlink(at("data"), at("alias")))
	must(t, os.Link(at("etc/key"), at("etc/same")))
	const usual, held = "analysis-usual", "analysis-held"
	dir := at("data/plugins")
	for _, name := range []string{usual, held} {
		install(t, dir, name, "1.0.0")
		pin(t, dir, name, "1.0.0")
	}
	h := newHostOver(t, dir, map[plugins.ID]plugins.PluginConfig{
		analysisID(usual): {Required: true, ReadPaths: []string{at("data/ca/bundle")}},
		analysisID(held):  {Required: true, Restricted: true, ReadPaths: []string{root}},
	}, openPinned(t, dir, analysisID(usual), analysisID(held)), func(o *plugins.Options) {
		o.Hidden = []string{at("alias"), at("etc/key"), at("missing/key")}
	})
	for _, name := range []string{usual, held} {
		h.await(plugins.KindAnalysis, name)
		for _, file := range []string{"data/store", "data/ca/key", "alias/ca/key", "etc/key", "etc/same", "state/key"} {
			if got := h.does(name, "read "+at(file)); !strings.Contains(got, "permission denied") {
				t.Errorf("%s reads %s: %q", name, file, got)
			}
		}
		if got := h.does(name, "read "+at("etc/other")); got != "done" {
			t.Errorf("%s cannot read the file beside a key: %q", name, got)
		}
	}
	must(t, os.WriteFile(at("work/later"), nil, 0o600))
	nice := h.does(usual, "run nice")
	for deed, want := range map[string]string{
		"read " + at("data/ca/bundle"):                    "done",
		"read " + at("data/plugins/table"):                "done",
		"read " + at("work/later"):                        "done",
		"write " + at("new"):                              "done",
		"run ls " + at("state"):                           "done key",
		"run ln " + at("work/a/file ") + at("work/b/new"): "done",
		"run-own":                             "done",
		"signal " + strconv.Itoa(os.Getpid()): "done",
		"comm":                                "done " + usual,
		"nice":                                nice,
	} {
		if got := h.does(usual, deed); got != want {
			t.Errorf("%q: got %q, want %q", deed, got, want)
		}
	}
}

func TestPluginIsReloadedForAReplacedFileBesideAKey(t *testing.T) {
	requireLandlock(t)
	root, dir := createFiles(t, "key", "table", "next"), t.TempDir()
	const name = "analysis-usual"
	table := filepath.Join(root, "table")
	install(t, dir, name, "1.0.0")
	pin(t, dir, name, "1.0.0")
	settings := map[plugins.ID]plugins.PluginConfig{analysisID(name): {Required: true, ReadPaths: []string{table}}}
	h := newHostOver(t, dir, settings, openPinned(t, dir, analysisID(name)), func(o *plugins.Options) {
		o.Hidden = []string{filepath.Join(root, "key")}
	})
	h.await(plugins.KindAnalysis, name)
	must(t, os.Remove(table))
	must(t, os.WriteFile(table, []byte("new"), 0o600))
	until(t, "the plugin to read the new file", func() bool { return h.does(name, "read "+table) == "done" })
}

func TestHiddenFilesKeepTheErrorOfAStart(t *testing.T) {
	requireLandlock(t)
	root, dir := createFiles(t, "key"), t.TempDir()
	const name = "analysis-script"
	path := place(t, dir, name, "1.0.0")
	must(t, os.WriteFile(path, []byte("#!/no/such/interpreter\n"), 0o755))
	write(t, dir, lock.Entry{Name: name, Version: "1.0.0", Kind: "analysis", Platforms: map[string]string{platform: folderDigest(t, filepath.Dir(path))}})
	settings := map[plugins.ID]plugins.PluginConfig{analysisID(name): {Required: true}}
	h := newHostOver(t, dir, settings, openPinned(t, dir, analysisID(name)), func(o *plugins.Options) {
		o.Hidden = []string{filepath.Join(root, "key")}
	})
	until(t, "the plugin to be rejected", func() bool {
		return strings.Contains(h.status(plugins.KindAnalysis, name).GetReason(), `interpreter "/no/such/interpreter" not found`)
	})
}
