package config

import (
	"regexp"
	"slices"
	"strings"
)

// otherVariables belong to the CLI, plugins and the program's own command line.
var otherVariables = []string{
	"DONA_HOST", "DONA_IDENTITY", "DONA_BOOTSTRAP", "DONA_TOKEN", "DONA_API_TOKEN", "DONA_CA_FILE", "DONA_MODULE_DIR",
	"DONA_ZONE", "DONA_PLUGIN", "DONA_PLUGIN_KEY", "DONA_CONFIG", "DONA_CRASH_POINT",
}

// serviceLink matches the NAME=VALUE pairs that Kubernetes injects for a Service whose
// name starts with "dona".
var serviceLink = regexp.MustCompile(`^\w+_(SERVICE_HOST=|SERVICE_PORT(_\w+)?=|PORT=(tcp|udp|sctp)://|PORT_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?=)`)

// UnknownVariables returns the names of the DONA_* variables that have no effect, so
// that a program can warn about them.
func UnknownVariables(environ []string) (names []string) {
	settings := Settings()
	for _, e := range environ {
		name, _, _ := strings.Cut(e, "=")
		if strings.HasPrefix(name, "DONA_") && !slices.Contains(otherVariables, name) && !serviceLink.MatchString(e) &&
			!slices.ContainsFunc(settings, func(s Setting) bool { return s.Env() == name }) {
			names = append(names, name)
		}
	}
	return names
}
