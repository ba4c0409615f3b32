package external

import (
	"fmt"
	"path/filepath"

	"github.com/dodona-project/dodona/plugins"
)

// ManagedPath is the path of [Options.Managed], or empty.
func (d *Dir) ManagedPath() string {
	if d.managed == nil {
		return ""
	}
	return d.managed.path
}

// sourceOf returns the directory that provides a plugin. An unreadable local lock selects
// the local directory, so that its error is reported.
func (d *Dir) sourceOf(name string) *Dir {
	if d.managed == nil {
		return d
	}
	local, err := d.Pins()
	if err != nil {
		return d
	}
	if _, ok := local.Entry(name); ok {
		return d
	}
	managed, _ := d.managed.lastPins()
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, ok := managed.Entry(name); ok || d.wasManaged[name] && absent(filepath.Join(d.path, name)) {
		d.wasManaged[name] = true // so that the managed directory reports its removal
		return d.managed
	}
	return d
}

// commandSource returns the directory that provides a command.
func (d *Dir) commandSource(name string) *Dir {
	if d.managed != nil && absent(filepath.Join(d.path, commandsDir, name)) {
		return d.managed
	}
	return d
}

// FindVersion is Find for a version that was pinned earlier, with the digest that it had then.
// The host calls it when the pinned version fails. The plugin must still be pinned.
func (d *Dir) FindVersion(id plugins.ID, version, digest string) (plugins.File, error) {
	d = d.sourceOf(id.Name)
	pins, err := d.Pins()
	if err != nil {
		return plugins.File{}, err
	}
	if e, _ := pins.Entry(id.Name); e.Kind != string(id.Kind) || version == "" || digest == "" {
		return plugins.File{}, fmt.Errorf("%s is not pinned in %s", id, d.LockPath())
	}
	return d.findPinned(id, pin{version, digest}, d.load)
}
