//go:build unix

package plugincmd

import (
	"context"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"strings"
	"syscall"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/external"
	"github.com/dodona-project/dodona/plugins/lock"
)

func openPluginDir(dir string) (*external.Dir, error) {
	d, err := external.Open(external.Options{Dir: dir})
	if err != nil {
		return nil, cliapp.Configf("%v", err)
	}
	return d, nil
}

// pluginDirError converts an error from a plugin directory. An invalid lock file is a
// configuration error.
func pluginDirError(err error) error {
	message := strings.ReplaceAll(err.Error(), "\n", "; ") // one problem per line
	var invalid *lock.Error
	if errors.As(err, &invalid) {
		return cliapp.Configf("%s", message)
	}
	return cliapp.Failf("PLUGIN", "%s", message)
}

// createPluginDir opens the directory, creating it if necessary.
func createPluginDir(dir string) (*external.Dir, error) {
	if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, cliapp.Configf("create the plugin directory: %v", err)
	}
	return openPluginDir(dir)
}

func installExec(ctx context.Context, dir, name string, argv, env []string, networks []netip.Prefix) (digest string, err error) {
	d, err := createPluginDir(dir)
	if err != nil {
		return "", err
	}
	c, err := d.InstallCommand(ctx, argv[0], external.Command{Name: name, Args: argv[1:], Env: env, Networks: networks})
	if err != nil {
		return "", pluginDirError(err)
	}
	return c.Digest, nil
}

func removePlugin(ctx context.Context, dir, name string, command bool) error {
	d, err := openPluginDir(dir)
	if err != nil {
		return err
	}
	if plugin, version, one := strings.Cut(name, "@"); one && !command {
		err = d.RemoveVersion(ctx, plugin, version)
	} else {
		err = d.Remove(ctx, name, command)
	}
	if err != nil {
		return pluginDirError(err)
	}
	return nil
}

func installPlugin(ctx context.Context, dir, file, as string, replace bool) (installedPlugin, error) {
	d, err := createPluginDir(dir)
	if err != nil {
		return installedPlugin{}, err
	}
	defer func() { _ = d.Close() }()
	var p external.Installed
	if name, version, _ := strings.Cut(as, "@"); as != "" {
		p, err = d.InstallAs(ctx, plugins.RunAlone, file, name, version, replace)
	} else {
		p, err = d.Install(ctx, plugins.RunAlone, file, replace)
	}
	if err != nil {
		return installedPlugin{}, pluginDirError(err)
	}
	return installedPlugin(p), nil
}

func installAndPin(ctx context.Context, dir, file string, replace bool) (installedPlugin, error) {
	if err := becomeOwner(dir); err != nil {
		return installedPlugin{}, cliapp.Failf("PLUGIN", "cannot act as the owner of %s: %v; run the command as that user", dir, err)
	}
	d, err := createPluginDir(dir)
	if err != nil {
		return installedPlugin{}, err
	}
	defer func() { _ = d.Close() }()
	p, err := d.InstallAndPin(ctx, plugins.RunAlone, file, replace)
	if err != nil {
		return installedPlugin{}, pluginDirError(err)
	}
	return installedPlugin(p), nil
}

// becomeOwner gives up root for the user that owns a directory. The host can then read the lock,
// and a file that the host's user could have replaced never runs as root.
func becomeOwner(dir string) error {
	info, err := os.Stat(dir)
	if os.Geteuid() != 0 || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	owner := info.Sys().(*syscall.Stat_t)
	if owner.Uid == 0 {
		return nil
	}
	if err := syscall.Setgroups(nil); err != nil {
		return err
	}
	if err := syscall.Setgid(int(owner.Gid)); err != nil {
		return err
	}
	return syscall.Setuid(int(owner.Uid))
}

func lockPlugins(ctx context.Context, dir string, requests []pinRequest) (string, []lockedPlugin, error) {
	d, err := openPluginDir(dir)
	if err != nil {
		return "", nil, err
	}
	defer func() { _ = d.Close() }()
	pins := make([]external.PinRequest, len(requests))
	for i, r := range requests {
		pins[i] = external.PinRequest{Name: r.name, Version: r.version, Kind: r.kind}
	}
	done, err := d.Pin(ctx, plugins.RunAlone, pins...)
	if err != nil {
		return "", nil, pluginDirError(err)
	}
	locked := make([]lockedPlugin, len(done))
	for i, p := range done {
		locked[i] = lockedPlugin{Name: p.Name, Version: p.Version, Kind: p.Kind, Platforms: p.Platforms, Change: p.Change, Before: p.Before}
	}
	return d.LockPath(), locked, nil
}

func verifyPlugins(dir string) (string, []checkedPlugin, []string, error) {
	d, err := openPluginDir(dir)
	if err != nil {
		return "", nil, nil, err
	}
	found, unpinned, err := d.Verify()
	if err != nil {
		return "", nil, nil, pluginDirError(err)
	}
	checked := make([]checkedPlugin, len(found))
	for i, c := range found {
		checked[i] = checkedPlugin(c)
	}
	if unpinned == nil {
		unpinned = []string{}
	}
	return d.LockPath(), checked, unpinned, nil
}
