package config

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
	"github.com/dodona-project/dodona/internal/text/secretfile"
	"github.com/dodona-project/dodona/internal/text/textfile"
)

const (
	maxSecretLen = 32 << 10
	maxEntries   = 64
)

// serverPlugins accept the servers setting.
var serverPlugins = []string{"plugins.analysis.prometheus", "plugins.analysis.http-json", "plugins.analysis.webhook"}

// A Secret is a literal value, or a reference to a file or an environment variable.
type Secret struct{ Value, File, Env string }

// ReadSecret parses VALUE, {file: PATH} or {env: NAME}. PATH is relative to configFile.
func ReadSecret(v strict.Value, configFile string) (s Secret) {
	if !v.IsMapping() {
		v.String(&s.Value, nil)
		return s
	}
	v.Fields(strict.Fields{"file": readAbsPath(configFile, &s.File), "env": func(v strict.Value) { v.String(&s.Env, nil) }})
	if (s.File == "") == (s.Env == "") {
		v.Refuse("must be a value, {file: PATH} or {env: NAME}")
	}
	return s
}

// Resolve returns the current value. A file loses its byte order mark and final line
// breaks. Errors never include the value.
func (s Secret) Resolve() (string, error) {
	switch {
	case s.Env != "":
		if value := os.Getenv(s.Env); value != "" {
			return value, nil
		}
		return "", fmt.Errorf("environment variable %s is not set", s.Env)
	case s.File != "":
		data, err := secretfile.Read(s.File, maxSecretLen)
		value := textfile.TrimBlankLines(string(data))
		switch {
		case err != nil:
			return "", err
		case value == "":
			return "", fmt.Errorf("%s is empty", s.File)
		}
		return value, nil
	}
	return s.Value, nil
}

// A PluginServer binds credentials of a built-in analysis provider to a URL prefix.
type PluginServer struct {
	URL                                   string
	Username, Password, BearerToken       Secret
	Headers                               map[string]Secret
	CAFile, CertFile, KeyFile, ServerName string

	Name   string // queries select the server by it; may be empty
	SigV4  *PluginSigV4
	OAuth2 *PluginOAuth2
}

func readAbsPath(configFile string, into *string) func(strict.Value) {
	return func(v strict.Value) {
		if ReadPath(configFile, into)(v); *into == "" || filepath.IsAbs(*into) {
			return
		}
		var err error
		if *into, err = filepath.Abs(*into); err != nil {
			v.Refuse("%s", err)
		}
	}
}

// ReadPaths reads a list of paths that are relative to configFile, and makes them absolute.
func ReadPaths(v strict.Value, configFile string) (paths []string) {
	v.Items(maxEntries, func(i int, v strict.Value) {
		paths = append(paths, "")
		readAbsPath(configFile, &paths[i])(v)
	})
	return paths
}

func (l *loader) strictly(n *yaml.Node, key string, read func(strict.Value)) {
	l.problems = append(l.problems, strict.ReadNode(l.name, key, n, read)...)
}

// pluginCollection reads a plugin setting that is a list or a mapping, and reports
// whether name is one.
func (l *loader) pluginCollection(p *Plugin, prefix, name string, n *yaml.Node) bool {
	switch key := prefix + "." + name; name {
	case "env":
		l.env(p, n, key)
	case "secrets":
		l.strictly(n, key, l.secrets(&p.Secrets))
	case "read_paths":
		l.strictly(n, key, func(v strict.Value) { p.ReadPaths = ReadPaths(v, l.name) })
	case "servers":
		if !slices.Contains(serverPlugins, prefix) {
			l.add(l.at(n), key, "applies only to the prometheus, http-json and webhook providers; use env")
		}
		l.strictly(n, key, func(v strict.Value) {
			v.Items(maxEntries, func(_ int, v strict.Value) {
				s := l.server(v)
				checkServerName(v, prefix, s, p.Servers)
				p.Servers = append(p.Servers, s)
			})
		})
	default:
		return false
	}
	return true
}

func (l *loader) secrets(into *map[string]Secret) func(strict.Value) {
	return func(v strict.Value) {
		*into = map[string]Secret{}
		v.Entries(maxEntries, func(name string, v strict.Value) { (*into)[name] = ReadSecret(v, l.name) })
	}
}

func (l *loader) server(v strict.Value) (s PluginServer) {
	v.NotEmpty("username", "password", "bearer_token", "ca_file", "cert_file", "key_file", "name", "sigv4", "oauth2")
	v.Fields(strict.Fields{
		"url":      func(v strict.Value) { v.String(&s.URL, nil) },
		"username": l.secret(&s.Username), "password": l.secret(&s.Password), "bearer_token": l.secret(&s.BearerToken),
		"headers": l.secrets(&s.Headers),
		"ca_file": readAbsPath(l.name, &s.CAFile), "cert_file": readAbsPath(l.name, &s.CertFile), "key_file": readAbsPath(l.name, &s.KeyFile),
		"server_name": func(v strict.Value) { v.String(&s.ServerName, nil) },
		"name":        func(v strict.Value) { v.String(&s.Name, limits.Name) },
		"sigv4":       func(v strict.Value) { s.SigV4 = l.sigV4(v) },
		"oauth2":      func(v strict.Value) { s.OAuth2 = l.oauth2(v) },
	}, "url")
	s.URL = strings.TrimSuffix(s.URL, "/")
	return s
}

func (l *loader) env(p *Plugin, n *yaml.Node, key string) {
	if n.Kind != yaml.MappingNode {
		l.add(l.at(n), key, "must be a mapping of names to values")
		return
	}
	p.Env = map[string]string{}
	seen := map[string]bool{}
	for i := 0; i+1 < len(n.Content); i += 2 {
		name, value := n.Content[i].Value, n.Content[i+1]
		switch {
		case seen[name] || name == "" || strings.ContainsAny(name, "=\x00") || strings.Contains(value.Value, "\x00"),
			value.Kind != yaml.ScalarNode && value.Kind != yaml.MappingNode:
			l.add(l.at(n.Content[i]), key+"."+short(name), "must have a unique name without = or NUL, and a single value")
		case value.Kind == yaml.ScalarNode:
			p.Env[name] = value.Value
		default:
			if p.EnvFrom == nil {
				p.EnvFrom = map[string]Secret{}
			}
			l.strictly(value, key+"."+short(name), func(v strict.Value) { p.EnvFrom[name] = ReadSecret(v, l.name) })
		}
		seen[name] = true
	}
}
