package settings

import (
	"time"

	"github.com/dodona-project/dodona/cmd/internal/startup"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
	"github.com/dodona-project/dodona/plugins"
)

// file is what the file says.
type file struct {
	name    string
	control startup.ControlPlane
	dir     string
	keys    string
	cluster string
	drain   time.Duration
	plugins map[plugins.ID]plugins.PluginConfig
	secrets SecretFiles
}

// readFile reads a file, none when it has no name.
func readFile(name string) (*file, error) {
	f := &file{name: name, control: startup.ControlPlane{Key: "checkerTLS", Kind: "checker"}, drain: defaultDrain, plugins: map[plugins.ID]plugins.PluginConfig{}}
	err := startup.ReadFile(name, strict.Fields{
		"controlPlane": f.control.Fields(name),
		"checker": func(v strict.Value) {
			v.Fields(strict.Fields{
				"drain":            func(v strict.Value) { v.Duration(&f.drain, time.Second, time.Hour) },
				"clusterPluginDir": startup.Path(name, &f.cluster),
			})
		},
		"plugins": startup.Shared(strict.Fields{"dir": startup.Path(name, &f.dir), "signing_keys_file": startup.Path(name, &f.keys), "probe": f.readProbes}),
	})
	if err != nil {
		return nil, err
	}
	return f, f.control.Check()
}

// readProbes reads the settings of probes by their names.
func (f *file) readProbes(v strict.Value) {
	v.Entries(limits.Probes, func(name string, v strict.Value) {
		if err := limits.Name(name); err != nil {
			v.Refuse("%s", err)
			return
		}
		var c plugins.PluginConfig
		var calls, mebibytes uint32
		v.NotEmpty("restricted")
		v.Fields(strict.Fields{
			"env":                func(v strict.Value) { c.Env = f.readSecrets(v) },
			"secrets":            func(v strict.Value) { c.Secrets = f.readSecrets(v) },
			"deadline":           func(v strict.Value) { v.Duration(&c.Deadline, 100*time.Millisecond, time.Minute) },
			"required":           func(v strict.Value) { v.Bool(&c.Required) },
			"override_builtin":   func(v strict.Value) { v.Bool(&c.OverrideBuiltin) },
			"restricted":         func(v strict.Value) { v.Bool(&c.Restricted) },
			"read_paths":         func(v strict.Value) { c.ReadPaths = config.ReadPaths(v, f.name) },
			"maxConcurrency":     func(v strict.Value) { v.Uint(&calls, 1, 1024) },
			"maxAddressSpaceMiB": func(v strict.Value) { v.Uint(&mebibytes, 1<<10, 1<<20) },
		})
		c.MaxConcurrency, c.AddressSpace = int(calls), uint64(mebibytes)<<20
		f.plugins[plugins.ID{Kind: plugins.KindProbe, Name: name}] = c
	})
}

// readSecrets reads a mapping whose values may refer to files or variables.
func (f *file) readSecrets(v strict.Value) map[string]string {
	values := map[string]string{}
	v.Entries(64, func(key string, v strict.Value) {
		if err := f.secrets.resolve(config.ReadSecret(v, f.name), values, key); err != nil {
			v.Refuse("%s", err)
		}
	})
	return values
}
