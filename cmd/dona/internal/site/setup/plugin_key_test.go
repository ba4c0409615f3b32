package setup

import (
	"crypto/ed25519"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/plugins/lock"
	"github.com/dodona-project/dodona/plugins/signingkey"
)

func TestPluginKeyIsCreatedOnlyWithANewHost(t *testing.T) {
	request := Request{Settings: Settings{Service: "web", Domains: []string{"example.com"}}}
	m := newMachine(t)
	m.setup(request, "")
	if m.exists(signingkey.MachineFile) {
		t.Error("an existing host got a key")
	}

	m = newMachine(t)
	if err := os.Remove(m.path(hostConfig)); err != nil {
		t.Fatal(err)
	}
	m.failing["dona-host init"] = ""
	m.setup(request, "exit status 1")
	first, err := lock.ReadPrivateKey(m.path(signingkey.MachineFile))
	if err != nil {
		t.Fatal(err)
	}
	delete(m.failing, "dona-host init")
	p := m.setup(request, "")
	if public, err := lock.ReadPublicKeys(m.path(pluginPublicKey)); err != nil || !first.Public().(ed25519.PublicKey).Equal(public[0]) {
		t.Errorf("the repeated run has another key: %v", err)
	}
	if info, err := os.Stat(m.path(signingkey.MachineFile)); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the private key is %v: %v", info, err)
	}
	if !slices.ContainsFunc(m.commands, func(c string) bool { return strings.Contains(c, "--plugin-public-key "+pluginPublicKey) }) {
		t.Errorf("the host did not get the public key: %q", m.commands)
	}
	if notes := strings.Join(p.Notes(), "\n"); !strings.Contains(notes, signingkey.MachineFile) {
		t.Errorf("the notes do not name the key:\n%s", notes)
	}
}
