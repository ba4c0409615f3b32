package pluginadmin

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/plugins/signingkey"
)

// hiddenPaths lists the host's keys and data, which no plugin or script may read. None of these
// settings can change without a restart.
func hiddenPaths(c *config.Config) ([]string, error) {
	paths := []string{
		c.DataDir, c.CAKey, c.NextCAKey, c.AttestationKey, c.IdentityDir, c.ControlPlane.TLSKey,
		c.Redis.PasswordFile, c.Redis.SentinelPasswordFile, c.Redis.KeyFile,
		c.PoolSecrets, c.PoolTokens, c.NotificationsFile, signingkey.MachineFile,
	}
	// dona-host init puts these three side by side, and either of the others may have been moved.
	for _, sibling := range []string{c.DataDir, c.File} {
		if admin := filepath.Join(sibling, "..", "admin"); sibling != "" && hasAdminKeys(admin) {
			paths = append(paths, admin)
		}
	}
	paths = slices.DeleteFunc(paths, func(path string) bool { return path == "" })
	for i, path := range paths {
		var err error
		if paths[i], err = filepath.Abs(path); err != nil {
			return nil, err
		}
	}
	return paths, nil
}

// hasAdminKeys distinguishes the directory of dona-host init from a project's directory of that name.
// An empty one counts, because dona-host operator can fill it while the host runs.
func hasAdminKeys(dir string) bool {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return false
	}
	return len(entries) == 0 || slices.ContainsFunc(entries, func(e os.DirEntry) bool {
		_, err := os.Lstat(filepath.Join(dir, e.Name(), "key.pem"))
		return err == nil || e.Name() == signingkey.PrivateName
	})
}
