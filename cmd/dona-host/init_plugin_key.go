package main

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/dodona-project/dodona/host/store/datadir"
	"github.com/dodona-project/dodona/internal/text/shellword"
	"github.com/dodona-project/dodona/plugins/lock"
	"github.com/dodona-project/dodona/plugins/signingkey"
)

const (
	rootKeyAdvice = `Sign plugins with dona plugin cluster install. It finds the private key, which only root can read:
  %s
The key is outside the host's directory, so back it up separately, and do not run the host as root.`

	ownKeyAdvice = `Sign plugins with dona plugin cluster install. It finds the private key:
  %[1]s
Warning: a host that runs as this user can read that key, because init ran without root. Move it to
the machine from which you install plugins, or give it to root before you start the host:
  sudo mkdir -p /etc/dona && sudo mv -i %[1]s %[2]s && sudo chown root %[2]s`

	missingKeyAdvice = `If the cluster uses cluster plugins, also copy their public signing keys to this host, and
set plugins.signing_keys_file before you start it. See docs/plugins/install.md.`
)

// setUpPluginKey makes the host in dir trust the keys that it was given or, for a new cluster, a
// generated one. It returns what the operator must know.
func (s *initSettings) setUpPluginKey(dir string, newCluster bool) (advice string, err error) {
	keys := s.pluginKeys
	switch {
	case len(keys) > 0:
		var ids []string
		for _, key := range keys {
			ids = append(ids, lock.KeyID(key))
		}
		advice = "The host runs the cluster plugins that these keys sign: " + strings.Join(ids, ", ")
	case !newCluster:
		return missingKeyAdvice, nil
	default:
		public, private, err := ed25519.GenerateKey(nil)
		if err != nil {
			return "", err
		}
		if advice, err = savePrivateKey(dir, private, lock.KeyID(public)); err != nil {
			return "", fmt.Errorf("save the plugin signing key: %w", err)
		}
		keys = append(keys, public)
	}
	trusted := filepath.Join(dir, dataFolder, signingkey.TrustedFile)
	if err := os.MkdirAll(filepath.Dir(trusted), 0o700); err != nil {
		return "", err
	}
	return advice, datadir.WriteFile(trusted, signingkey.EncodePublic(keys...))
}

// savePrivateKey puts the key next to the operators' identities, where dona finds it. For root that
// is only a link, so that chown -R does not give the key to the host's user along with dir.
func savePrivateKey(dir string, key ed25519.PrivateKey, id string) (advice string, err error) {
	name := filepath.Join(dir, adminFolder, signingkey.PrivateName)
	template := ownKeyAdvice
	if os.Geteuid() == 0 {
		outside, err := saveOutside(dir, key, id)
		if err == nil {
			return fmt.Sprintf(rootKeyAdvice, shellword.Quote(outside)), os.Symlink(outside, name)
		}
		template = strings.Replace(template, "init ran without root", "root has no writable home directory", 1)
	}
	return fmt.Sprintf(template, shellword.Quote(name), signingkey.MachineFile), signingkey.WritePrivate(name, key)
}

// saveOutside writes the key to the user's XDG state directory, and returns its path.
func saveOutside(dir string, key ed25519.PrivateKey, id string) (string, error) {
	state := os.Getenv("XDG_STATE_HOME")
	if !filepath.IsAbs(state) {
		home, err := os.UserHomeDir()
		if err != nil {
			return "", err
		}
		state = filepath.Join(home, ".local", "state")
	}
	name := filepath.Join(state, "dona", "plugin-signing-"+id+".key")
	if strings.HasPrefix(name, dir+string(filepath.Separator)) {
		return "", errors.New("the home directory is the host's directory")
	}
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return "", err
	}
	return name, signingkey.WritePrivate(name, key)
}

// readPluginKeys reads the public keys of --plugin-public-key, or else those of the cluster to join.
func (s *initSettings) readPluginKeys() (err error) {
	if s.pluginKeyFile != "" {
		if s.pluginKeys, err = lock.ReadPublicKeys(s.pluginKeyFile); err == nil && len(s.pluginKeys) == 0 {
			err = fmt.Errorf("%s is empty", s.pluginKeyFile)
		}
		if err != nil {
			return fmt.Errorf("--plugin-public-key: %w", err)
		}
		return nil
	}
	if s.join == "" {
		return nil
	}
	shared := filepath.Join(s.join, signingkey.TrustedFile)
	if _, err := os.Stat(shared); err == nil { // copyKeys reports an unreadable directory
		if s.pluginKeys, err = lock.ReadPublicKeys(shared); err != nil {
			return fmt.Errorf("--join: %w", err)
		}
	}
	return nil
}
