package external

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/lock"
)

// Remove unpins a plugin and deletes all its versions, or deletes a command. A running
// host stops the plugin.
func (d *Dir) Remove(ctx context.Context, name string, command bool) error {
	if err := checkName(name); err != nil {
		return err
	}
	release, err := d.hold(ctx)
	if err != nil {
		return err
	}
	defer release()
	pins, err := d.Pins()
	if err != nil {
		return err
	}
	_, pinned := pins.Entry(name)
	_, noVersion := d.newestOfAny(name) // never delete an unrelated directory
	commandDir := filepath.Join(d.path, commandsDir, name)
	switch {
	case command && !absent(commandDir):
		return os.RemoveAll(commandDir)
	case !command && (pinned || noVersion == nil):
		if err := lock.Write(d.LockPath(), pins.Without(name)); err != nil {
			return err
		}
		return os.RemoveAll(filepath.Join(d.path, name))
	case !absent(commandDir):
		return fmt.Errorf("%s is a command; remove it with --exec", name)
	}
	return fmt.Errorf("%s is %w in %s", name, plugins.ErrNotInstalled, d.path)
}

// RemoveVersion deletes a version that is not pinned, for all platforms.
func (d *Dir) RemoveVersion(ctx context.Context, name, version string) error {
	if err := checkVersioned(name, version); err != nil {
		return err
	}
	release, err := d.hold(ctx)
	if err != nil {
		return err
	}
	defer release()
	pins, err := d.Pins()
	if err != nil {
		return err
	}
	if e, _ := pins.Entry(name); e.Version == version {
		return fmt.Errorf("%s@%s is pinned; pin another version first, or remove %s to delete all versions", name, version, name)
	}
	if !slices.ContainsFunc(d.entries(filepath.Join(name, version)), lock.ValidPlatform) {
		return fmt.Errorf("%s@%s is %w in %s", name, version, plugins.ErrNotInstalled, d.path)
	}
	return os.RemoveAll(filepath.Join(d.path, name, version))
}

func checkVersioned(name, version string) error {
	if _, ok := lock.ParseVersion(version); !ok {
		return fmt.Errorf("version %.64q: must be a semantic version, such as 1.2.0", version)
	}
	return checkName(name)
}
