package plugins

import (
	"encoding/json"
	"os"
	"slices"

	"github.com/dodona-project/dodona/plugins/restrict"
)

// HiddenEnv has the restrict.Hidden, as JSON, that the exec built-ins apply to each command.
const HiddenEnv = "DONA_PLUGIN_HIDDEN"

// hiddenFiles returns what a program of the catalog must not read.
func (h *Host) hiddenFiles() restrict.Hidden {
	files := restrict.Hidden{Paths: h.options.Hidden}
	var dirs []string
	if dir, ok := h.options.Catalog.(interface{ Path() string }); ok {
		dirs = append(dirs, dir.Path())
	}
	if dir, ok := h.options.Catalog.(interface{ ManagedPath() string }); ok {
		dirs = append(dirs, dir.ManagedPath())
	}
	// A plugin directory can be inside a hidden one. If it is that directory, it stays hidden.
	return files.Allowing(slices.DeleteFunc(dirs, func(dir string) bool { return isAnyOf(dir, files.Paths) })...)
}

func isAnyOf(path string, others []string) bool {
	info, err := os.Stat(path)
	return err == nil && slices.ContainsFunc(others, func(name string) bool {
		other, err := os.Stat(name)
		return err == nil && os.SameFile(info, other)
	})
}

// hide completes the settings of a new process, whose ReadPaths must have only what the user named.
//
// A built-in is the host's own code and opens no file that a caller names, so it is left alone unless
// it is restricted. It then starts no slower, and loses no file that is replaced while it runs. For
// the same reason, exec hides the files from each command and not from itself.
func (s *supervisor) hide(c *PluginConfig) {
	files := s.host.hiddenFiles().Allowing(c.ReadPaths...)
	switch {
	case !files.Enforced():
	case s.origin != SourceBuiltin, c.Restricted:
		c.hidden = files
	case s.id.Name == "exec":
		text, _ := json.Marshal(files) // strings always marshal
		c.HostEnv[HiddenEnv] = string(text)
	}
}

// followReadable reloads a plugin that has lost a file because it was replaced; see restrict.Watch.
func (s *supervisor) followReadable() {
	s.mu.Lock()
	g, busy := s.current, s.following
	s.mu.Unlock()
	if g == nil || busy {
		return
	}
	if path := g.readable.Replaced(); path != "" {
		s.logger.Info("a file that the plugin may read was replaced", "path", path)
		s.reloadFor(sightOf(g.file))
	}
}
