package cliapp

import (
	"strings"

	"github.com/dodona-project/dodona/internal/spec/limits"
)

// AddPluginEnv adds the variables of --env flags to the environment of a local plugin.
func (a *App) AddPluginEnv(env map[string]string, flags []string) error {
	for _, e := range flags {
		name, value, literal := strings.Cut(e, "=")
		if !literal {
			value = a.Getenv(name)
		}
		if name == "" || !literal && value == "" {
			return Usagef("--env must be NAME=VALUE or the name of a variable that is set, got %s", limits.Quote(name))
		}
		env[name] = value
	}
	return nil
}
