package plugintest

import (
	"fmt"
	"maps"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// A Target is a plugin to test. Create it with [Command], [Builtin] or [InProcess].
type Target struct {
	name  string // for people
	path  string
	args  []string
	local *plugin.Plugin // served in this process; nil = path is run
	part  bool           // path is another program too: it describes nothing by itself

	config string // JSON; empty = none
	noData string // JSON; empty = config
	env    map[string]string
	quick  bool

	// Trial calls determine these.
	waits         bool          // see waitsForTimeout
	firstByteWait time.Duration // see firstByteWaitFor
}

// Command returns a target that runs a program. Hosts pass no arguments to installed plugins.
func Command(path string, args ...string) Target {
	return Target{name: path, path: path, args: args}
}

type (
	// ID names a plugin by its fields Kind and Name.
	ID = plugins.ID
	// Kind is "strategy", "analysis" or "probe".
	Kind = plugins.Kind
)

// Builtin returns a target that runs a built-in plugin. exe is the path of a program that calls
// [plugins.Dispatch] at startup, such as dona-host.
func Builtin(exe string, id ID) Target {
	return Target{name: "built-in " + id.String(), path: exe, args: plugins.BuiltinArgs(id), part: true}
}

// InProcess returns a target that serves p in this process, which needs no build and suits a
// debugger. Checks that require a separate process are skipped.
func InProcess(p *plugin.Plugin) Target {
	return Target{name: p.Name() + " in this process", local: p}
}

// An Option configures a [Target].
type Option func(*Target)

// With returns a copy of the target with the options applied.
func (t Target) With(options ...Option) Target {
	for _, o := range options {
		o(&t)
	}
	return t
}

// Config sets the plugin's configuration, as a JSON object. The default is none.
func Config(json string) Option { return func(t *Target) { t.config = json } }

// NoData sets a JSON configuration with which an analysis finds no data, for the
// no-data-no-pass check. By default that check uses [Config], empty windows and a dead server.
func NoData(json string) Option { return func(t *Target) { t.noData = json } }

// Env adds a variable to the plugin's environment, as plugins.<kind>.<name>.env does.
func Env(name, value string) Option {
	return func(t *Target) {
		env := map[string]string{name: value}
		for k, v := range t.env {
			if k != name {
				env[k] = v
			}
		}
		t.env = env
	}
}

// Quick reduces the concurrency check to 200 calls and the leak check to 1,000, which finds
// only large leaks.
func Quick() Option { return func(t *Target) { t.quick = true } }

// redactor masks the values of the target's variables, as a host does.
func (t Target) redactor() func(string) string {
	env := maps.Clone(t.env)
	delete(env, plugins.CommandDirEnv) // not a secret
	return plugins.PluginConfig{Env: env}.Redactor()
}

// check reads the options and finds the file.
func (t Target) check() (Target, error) {
	for _, text := range []string{t.config, t.noData} {
		if _, err := parseConfig(text, ""); err != nil {
			return t, err
		}
	}
	if t.local != nil {
		return t, nil
	}
	path, err := filepath.Abs(t.path)
	if err != nil {
		return t, fmt.Errorf("find %s: %w", t.path, err)
	}
	t.path = path
	return t, nil
}

// parseConfig reads a configuration, with address in the place of ${TARGET}; nil
// is none.
func parseConfig(text, address string) (*structpb.Struct, error) {
	if text == "" {
		return nil, nil
	}
	s := new(structpb.Struct)
	if err := protojson.Unmarshal([]byte(text), s); err != nil {
		return nil, fmt.Errorf("configuration %.64q is not a JSON object: %w", text, err)
	}
	for _, v := range s.GetFields() {
		substitute(v, address)
	}
	return s, nil
}
