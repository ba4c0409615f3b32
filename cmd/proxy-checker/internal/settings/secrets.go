package settings

import (
	"maps"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/internal/text/secretfile"
	"github.com/dodona-project/dodona/plugins"
)

// SecretFiles watches the files that the settings of probes refer to.
type SecretFiles struct {
	secretfile.Watcher
	plugins map[plugins.ID]plugins.PluginConfig // only Settings passes these maps on, as copies
	updates []func()
}

// resolve stores the value of a secret in values, now and in each call of Settings.
func (f *SecretFiles) resolve(s config.Secret, values map[string]string, key string) (err error) {
	if s.File == "" {
		values[key], err = s.Resolve()
		return err
	}
	f.updates = append(f.updates, func() { values[key], _ = f.Value(s.File, s.Resolve) })
	values[key], err = f.Value(s.File, s.Resolve)
	return err
}

// Settings returns the settings of all probes, with the last valid value of each file.
func (f *SecretFiles) Settings() map[plugins.ID]plugins.PluginConfig {
	for _, update := range f.updates {
		update()
	}
	all := map[plugins.ID]plugins.PluginConfig{}
	for id, c := range f.plugins {
		c.Env, c.Secrets = maps.Clone(c.Env), maps.Clone(c.Secrets)
		all[id] = c
	}
	return all
}
