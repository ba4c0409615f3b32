package main

import (
	"crypto/ed25519"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/signingkey"
	"github.com/dodona-project/dodona/plugins/lock"
)

func TestTheDirectoryOfRootCanBeCopiedWithoutItsKey(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("requires root")
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, state := t.TempDir(), filepath.Join(t.TempDir(), "state")
	t.Setenv("XDG_STATE_HOME", state)
	must(os.Mkdir(filepath.Join(dir, adminFolder), 0o700))
	_, key, err := ed25519.GenerateKey(nil)
	must(err)
	_, err = savePrivateKey(dir, key, "id")
	must(err)

	name := filepath.Join(dir, adminFolder, signingkey.PrivateName)
	if got, err := lock.ReadPrivateKey(name); err != nil || !got.Equal(key) {
		t.Errorf("--key %s does not give the key: %v", name, err)
	}
	must(os.RemoveAll(state))
	script := exec.Command("sh", "-ec", `cp -RL . "$0/copy"; tar -chf "$0/archive" .; chown 1 admin/*`, t.TempDir())
	script.Dir = dir
	if out, err := script.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	if _, err := lock.ReadPrivateKey(name); err == nil || !strings.Contains(err.Error(), state) {
		t.Errorf("without the key, got %v; want an error with its path", err)
	}
}
