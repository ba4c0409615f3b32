package plugincmd

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/plugins/signingkey"
)

// signingKeyFile returns --key, DONA_PLUGIN_KEY, or the key that dona-host init or dona setup created.
func signingKeyFile(a *cliapp.App, flag string) (string, error) {
	if name := cmp.Or(flag, a.Getenv("DONA_PLUGIN_KEY")); name != "" {
		return name, nil
	}
	candidates := []string{signingkey.MachineFile}
	if identity, _ := a.IdentityDir(); identity != "" {
		if resolved, err := filepath.EvalSymlinks(identity); err == nil {
			candidates = []string{filepath.Join(resolved, "..", signingkey.PrivateName), signingkey.MachineFile}
		}
	}
	advice := "set --key or DONA_PLUGIN_KEY (see dona plugin cluster keygen)"
	for _, name := range candidates {
		f, err := os.Open(name)
		if err == nil {
			return name, f.Close()
		}
		if _, missing := os.Lstat(name); missing == nil && errors.Is(err, fs.ErrPermission) {
			advice += ", or run the command as the owner of " + name
			break
		}
	}
	return "", cliapp.Usagef("cluster plugins must be signed; %s", advice)
}
