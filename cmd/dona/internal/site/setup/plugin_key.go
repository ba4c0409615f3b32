package setup

import (
	"context"
	"crypto/ed25519"
	"os"
	"path/filepath"

	"github.com/dodona-project/dodona/plugins/lock"
	"github.com/dodona-project/dodona/plugins/signingkey"
)

const pluginPublicKey = signingkey.MachineFile + ".pub"

// createPluginKey writes the key that signs cluster plugins as root, so that the host's user never
// has it. It keeps an existing key, such as that of an interrupted run.
func (m *Machine) createPluginKey(context.Context) error {
	name := m.path(signingkey.MachineFile)
	if !m.exists(signingkey.MachineFile) {
		_, key, err := ed25519.GenerateKey(nil)
		if err != nil {
			return err
		}
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			return err
		}
		if err := signingkey.WritePrivate(name, key); err != nil {
			return err
		}
	}
	key, err := lock.ReadPrivateKey(name)
	if err != nil {
		return err
	}
	return m.write(pluginPublicKey, string(signingkey.EncodePublic(key.Public().(ed25519.PublicKey))), 0o644)
}
