package pins

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/plugins/lock"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func (f *fixture) installCommand(version, content string, force bool) string {
	return f.install(f.sign(version, content, func(m *donav1.PluginManifest) { m.Kind, m.Name, m.Program = lock.KindCommand, "c", "c.sh" }), force)
}

func TestScriptsAreParsedButNotRun(t *testing.T) {
	f := newFixture(t)
	const unfinished = "#!/bin/sh\nfor a in 1 2; do\n  echo $a || exit 2\n"
	for i, c := range [][2]string{
		{unfinished, "the script is invalid"},
		{"#!/usr/bin/env sh\nif true\nexit 0\n", "the script is invalid"},
		{"#!/usr/bin/env no-such-shell\n", "interpreter is not available"},
		{"#!/usr/bin/env -S no-such-shell -e\n", "interpreter is not available"},
		{"#!/bin/sh\nif true; then\nexit 2\nfi\n", "applied=true"},
		{"#!/bin/sh\nexec tail -n 1 \"$0\"\n) data (\n", "applied=true"},
	} {
		f.want(f.installCommand(fmt.Sprint("1.0.", i), c[0], false), c[1])
	}
	f.want(f.installCommand("2.0.0", unfinished, true), "applied=true", "STATE_OK")
	f.want(f.installCommand("2.0.1", "#!/bin/sh\n", false), "applied=true")
	f.want(summary(f.Rollback(t.Context(), "admin", "c", false)), "applied=true")
}

func TestRollbackToAKeptVersion(t *testing.T) {
	f := newFixture(t)
	for i := range 6 {
		f.want(f.installCommand(fmt.Sprint("1.0.", i), fmt.Sprintln("#!/bin/sh\necho", i), false), "applied=true")
	}
	f.until("the oldest version to be deleted", func() bool {
		names, _ := filepath.Glob(f.host.path + "/_artifacts/*")
		return len(names) == 5
	})
	f.want(summary(f.Rollback(t.Context(), "admin", "c@1.0.0", false)), "it has 1.0.5, 1.0.4, 1.0.3, 1.0.2, 1.0.1")
	f.want(summary(f.Rollback(t.Context(), "admin", "c@1.0.1", false)), "applied=true", "STATE_OK")
	f.want(summary(f.Rollback(t.Context(), "admin", "c@", false)), "it has 1.0.1, 1.0.5, 1.0.4, 1.0.3, 1.0.2")
}

func TestCommandSurvivesAnEditAndALostKey(t *testing.T) {
	f := newFixture(t)
	const content = "#!/bin/sh\necho ok\n"
	f.want(f.installCommand("1.0.0", content, false), "applied=true")
	installed := fmt.Sprintf("%s/_commands/c/%x", f.host.path, sha256.Sum256([]byte(content)))
	// Any task makes the member reconcile, which it otherwise does every few seconds.
	await := func(what, want string) {
		f.until(what, func() bool {
			f.must(f.update(t.Context(), func(tx store.Tx) error {
				_, err := editTasks(tx, func(*donav1.PluginTask) bool { return true }, &donav1.PluginTask{Id: time.Now().String(), Trial: &donav1.SignedPlugin{}})
				return err
			}))
			text, _ := os.ReadFile(installed)
			return string(text) == want
		})
	}
	f.must(errors.Join(os.Chmod(installed, 0o700), os.WriteFile(installed, []byte(content+"exit 2\n"), 0o700)))
	await("the repair", content)
	f.Dir.SetKeys(nil)
	f.want(f.Untrusted(t.Context()), "c (key "+lock.KeyID(f.keys[0]))
	await("the command to be uninstalled", "")
	f.host.stop() // it has pruned its artifacts by now
	f.host = f.start("host/h", f.host.path, f.keys)
	await("the command to return", content)
}
