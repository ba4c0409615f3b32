package pluginadmin

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/dodona-project/dodona/host/store/datadir"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/external"
)

// openDirectory sets m.dir to plugins.dir, or on a development host to DATA_DIR/plugins, on top of
// the cluster's plugins. undo removes the directories that it created.
func (m *Manager) openDirectory(configured []plugins.ID) (undo func(), err error) {
	c, log := m.o.Config, m.o.Logger.Named("plugin-dir")
	undo, m.localDir = func() {}, c.PluginDir
	standard := filepath.Join(c.DataDir, "plugins")
	if c.Dev && c.PluginDir == "" {
		if undo, err = createDirectory(standard); err != nil {
			log.Warn("this host has no plugin directory", "error", err)
		} else {
			m.localDir = standard
		}
	}
	if m.localDir == "" {
		if m.dir = m.o.Managed; m.dir != nil {
			m.dir.SetNamed(configured)
		}
		return undo, nil
	}
	if c.PluginDir == "" && m.o.Managed == nil {
		// Settings for a plugin that does not exist stay an error, which catches a misspelled built-in.
		configured = slices.DeleteFunc(configured, func(id plugins.ID) bool { return !exists(filepath.Join(standard, id.Name)) })
	}
	m.dir, err = external.Open(external.Options{
		Dir: m.localDir, Logger: log, Named: configured, Managed: m.o.Managed,
		Unpinned: c.Dev, Dedicated: c.Dev && sameFile(m.localDir, standard),
	})
	return undo, err
}

// createDirectory creates a directory in the data directory, unless that is unsafe.
func createDirectory(dir string) (undo func(), err error) {
	dataDir := filepath.Dir(dir)
	created := slices.DeleteFunc([]string{dir, dataDir}, exists)
	undo = func() {
		for _, name := range created {
			_ = os.Remove(name) // fails, as it should, if the directory is in use by now
		}
	}
	if err := datadir.Prepare(dataDir); err != nil {
		return undo, err
	}
	return undo, os.MkdirAll(dir, 0o700)
}

func exists(name string) bool {
	_, err := os.Lstat(name)
	return !errors.Is(err, fs.ErrNotExist)
}

func sameFile(a, b string) bool {
	first, firstErr := os.Stat(a)
	second, secondErr := os.Stat(b)
	return firstErr == nil && secondErr == nil && os.SameFile(first, second)
}

// LocalDir returns the path of this machine's plugin directory, or "" if there is none.
func (m *Manager) LocalDir() string { return m.localDir }
