package plugins

import (
	"fmt"
	"maps"
	"path/filepath"
	"reflect"
	"slices"

	"github.com/dodona-project/dodona/plugins/runner"
)

// CommandDirEnv tells the exec built-ins where the plugin directory is.
const CommandDirEnv = "DONA_PLUGIN_DIR"

// ManagedDirEnv tells the exec built-ins where the commands of the cluster are.
const ManagedDirEnv = "DONA_PLUGIN_MANAGED_DIR"

// Reconfigure replaces [Options.Plugins] and returns the plugins whose settings changed.
// A running process keeps its environment until it is reloaded. After an error, the
// previous settings remain in force.
func (h *Host) Reconfigure(settings map[ID]PluginConfig) (changed []ID, err error) {
	h.reconfiguring.Lock()
	defer h.reconfiguring.Unlock()
	before := *h.settings.Load()
	all := map[ID]PluginConfig{}
	maps.Copy(all, before)
	maps.Copy(all, settings)
	catalog, installable := h.options.Catalog.(interface{ SetNamed([]ID) })
	var files []ID
	for _, id := range sortedIDs(all) {
		s, known := h.known(id)
		c, configured := settings[id]
		if err := c.check(id, known || installable || !configured); err != nil {
			return nil, err
		}
		if c.OverrideBuiltin != before[id].OverrideBuiltin {
			return nil, fmt.Errorf("plugins.%s.%s.override_builtin cannot change without a restart", id.Kind, id.Name)
		}
		if configured && (!known || s.origin == SourceFile) {
			files = append(files, id)
		}
		if known && !reflect.DeepEqual(c, before[id]) {
			changed = append(changed, id)
		}
	}
	h.settings.Store(&settings)
	if installable {
		catalog.SetNamed(files)
	}
	for _, id := range changed {
		if settings[id].Required {
			_ = h.Ensure(id.Kind, id.Name) // it is known
		}
	}
	for _, id := range files {
		if _, known := h.known(id); !known {
			h.add(h.fromCatalog(id))
		}
	}
	return changed, nil
}

func (s *supervisor) config() PluginConfig { return (*s.host.settings.Load())[s.id] }

// processConfig completes the settings for a new process.
func (s *supervisor) processConfig() PluginConfig {
	c := s.config()
	env := map[string]string{}
	maps.Copy(env, c.Env)
	maps.Copy(env, c.HostEnv)
	network := runner.NetworkEnvironment(c.Env)
	c.HostEnv = env
	c.ReadPaths = slices.Concat(c.ReadPaths, filepath.SplitList(network["SSL_CERT_FILE"]), filepath.SplitList(network["SSL_CERT_DIR"]))
	s.hide(&c)
	if dir, ok := s.host.options.Catalog.(interface{ Path() string }); ok && s.origin == SourceBuiltin && s.id.Name == "exec" {
		env[CommandDirEnv] = dir.Path()
		c.ReadPaths = append(c.ReadPaths, dir.Path())
		if m, ok := dir.(interface{ ManagedPath() string }); ok && m.ManagedPath() != "" {
			env[ManagedDirEnv] = m.ManagedPath()
			c.ReadPaths = append(c.ReadPaths, m.ManagedPath())
		}
	}
	return c
}
