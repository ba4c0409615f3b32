package config

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/internal/spec/strict"
	"github.com/dodona-project/dodona/internal/text/units"
	"github.com/dodona-project/dodona/internal/text/yamldoc"
)

const maxDepth = 8

// Problem is one thing that is wrong: with a key of a file, a flag or a variable.
type Problem = strict.Problem

// Error is everything that is wrong.
type Error = strict.Error

// Load makes a configuration from a file (empty = none), the environment and
// the flags that were given, by flag name. Every problem is reported in one
// *Error.
func Load(file string, environ []string, flags map[string]string) (*Config, error) {
	l := loader{config: Defaults(), from: map[string]string{}, values: map[string]string{}}
	if file != "" {
		l.file(file)
	}
	l.environ(environ)
	for _, s := range Settings() {
		if value, given := flags[s.Flag]; given && s.Flag != "" {
			l.set(s, "--"+s.Flag, value)
		}
	}
	l.expandPaths(environ)
	l.checkPasswordFiles()
	l.config.Plaintext = l.config.Plaintext || l.config.ControlPlane.TLSDisabled
	l.config.Identities = !l.config.Dev && !l.config.Plaintext || l.from["bootstrap.listen"] != ""
	if len(l.problems) == 0 {
		l.problems = l.config.check(func(key string) string {
			if where := l.from[key]; where != "" {
				return where
			}
			return "default"
		})
	}
	if len(l.problems) > 0 {
		return nil, &Error{Problems: l.problems}
	}
	return l.config, nil
}

type loader struct {
	config   *Config
	from     map[string]string // key -> where its value comes from
	values   map[string]string // key -> its value
	problems []Problem
	name     string
}

func (l *loader) add(where, key, format string, args ...any) {
	l.problems = append(l.problems, Problem{Where: where, Key: key, Text: fmt.Sprintf(format, args...)})
}

func (l *loader) set(s Setting, where, value string) {
	l.setAs(s, s.Key, where, value)
}

// setAs is set for a key that may be another name of the setting.
func (l *loader) setAs(s Setting, written, where, value string) {
	if s.enum {
		value = units.Keyword(value)
	}
	if err := s.set(l.config, value); err != nil {
		l.add(where, written, "%s", err)
		return
	}
	l.from[s.Key], l.values[s.Key] = where, value
}

func (l *loader) environ(environ []string) {
	known := map[string]Setting{}
	for _, s := range Settings() {
		known[s.Env()] = s
	}
	for _, e := range environ {
		name, value, _ := strings.Cut(e, "=")
		if s, ok := known[name]; ok {
			l.set(s, name, value)
		}
	}
}

func (l *loader) file(name string) {
	l.name, l.config.File = name, name
	data, err := strict.Load(name)
	if err != nil {
		l.add(name, "", "%s", err)
		return
	}
	root, problem := yamldoc.Parse(data)
	if problem != nil {
		l.add(fmt.Sprintf("%s:%d:%d", name, problem.Line, problem.Column), "", "%s", problem.Text)
	} else if root != nil {
		l.mapping(root, "", settingsByKey(), 0)
	}
}

func settingsByKey() map[string]Setting {
	settings := map[string]Setting{}
	for _, s := range Settings() {
		settings[s.Key] = s
	}
	return settings
}

// isSection reports whether n is a mapping, which may be written without any entries.
func isSection(n *yaml.Node) bool { return n.Kind == yaml.MappingNode || yamldoc.IsNull(n) }

func (l *loader) at(n *yaml.Node) string { return fmt.Sprintf("%s:%d:%d", l.name, n.Line, n.Column) }

// mapping walks a mapping below prefix, which ends with a dot or is empty.
func (l *loader) mapping(n *yaml.Node, prefix string, settings map[string]Setting, depth int) {
	if !isSection(n) || depth > maxDepth {
		l.add(l.at(n), strings.TrimSuffix(prefix, "."), "must be a mapping of keys to values")
		return
	}
	seen := map[string]bool{}
	for i := 0; i+1 < len(n.Content); i += 2 {
		keyNode, value := n.Content[i], n.Content[i+1]
		key := prefix + keyNode.Value
		if other, ok := otherNames[key]; ok {
			key = other
		}
		switch {
		case keyNode.Kind != yaml.ScalarNode:
			l.add(l.at(keyNode), short(key), "has a non-scalar key")
			continue
		case seen[key]:
			l.add(l.at(keyNode), short(key), "is specified twice")
			continue
		}
		seen[key] = true
		if others[key] {
			if !isSection(value) {
				l.add(l.at(value), key, "must be a mapping of keys to values")
			}
			continue
		}
		if s, ok := settings[key]; ok {
			if s.list {
				value = joinSequence(value)
			}
			if value.Kind == yaml.MappingNode && prefix == "" && len(under(settings, key+".")) > 0 {
				l.mapping(value, key+".", settings, depth+1)
				continue
			}
			if value.Kind != yaml.ScalarNode {
				l.add(l.at(value), key, "must be a single value")
				continue
			}
			written := prefix + keyNode.Value
			if before := l.from[key]; before != "" { // by its other name: what is not in the file comes later
				l.add(l.at(value), written, "is an alias of %s, which is set at %s; remove one of them", other(key, written), before)
				continue
			}
			if yamldoc.IsNull(value) {
				l.setNull(s, written, l.at(value), value.Value)
			} else {
				l.setAs(s, written, l.at(value), value.Value)
			}
			continue
		}
		if kind, ok := strings.CutPrefix(key, "plugins."); ok && slices.Contains(pluginKinds, kind) {
			l.plugins(value, kind)
			continue
		}
		if below := under(settings, key+"."); len(below) > 0 {
			l.mapping(value, key+".", settings, depth+1)
			continue
		}
		l.add(l.at(keyNode), short(key), "is not a setting; valid keys: %s", strings.Join(under(settings, prefix), ", "))
	}
}

// pluginKinds are the sections that settings of single plugins are in.
var pluginKinds = []string{"analysis", "probe", "strategy"}

// pluginSettings are those of a single plugin, as an error lists them.
const pluginSettings = "deadline, env, maxAddressSpaceMiB, maxConcurrency, override_builtin, read_paths, required, restricted, secrets, servers"

// under lists the words that may follow prefix.
func under(settings map[string]Setting, prefix string) []string {
	words := map[string]bool{}
	for key := range settings {
		if rest, ok := strings.CutPrefix(key, prefix); ok {
			word, _, _ := strings.Cut(rest, ".")
			words[word] = true
		}
	}
	for key := range otherNames {
		if rest, ok := strings.CutPrefix(key, prefix); ok {
			word, _, _ := strings.Cut(rest, ".")
			words[word] = true
		}
	}
	for key := range others {
		if rest, ok := strings.CutPrefix(key, prefix); ok && !strings.Contains(rest, ".") {
			words[rest] = true
		}
	}
	if prefix == "plugins." {
		for _, kind := range pluginKinds {
			words[kind] = true
		}
	}
	return slices.Sorted(maps.Keys(words))
}

// plugins reads plugins.<kind>: a mapping of plugin names to what is set for
// them.
func (l *loader) plugins(n *yaml.Node, kind string) {
	if !isSection(n) {
		l.add(l.at(n), "plugins."+kind, "must be a mapping of plugin names to settings")
		return
	}
	for i := 0; i+1 < len(n.Content); i += 2 {
		name, body := n.Content[i], n.Content[i+1]
		key := "plugins." + kind + "." + short(name.Value)
		id := kind + "/" + name.Value
		if _, twice := l.config.Plugins[id]; twice {
			l.add(l.at(name), key, "is specified twice")
			continue
		}
		if !isSection(body) {
			l.add(l.at(body), key, "must be a mapping; valid keys: "+pluginSettings)
			continue
		}
		l.config.Plugins[id] = l.plugin(body, key)
	}
}

func (l *loader) plugin(n *yaml.Node, prefix string) (p Plugin) {
	seen := map[string]bool{}
	for i := 0; i+1 < len(n.Content); i += 2 {
		keyNode, value := n.Content[i], n.Content[i+1]
		key := prefix + "." + short(keyNode.Value)
		if seen[keyNode.Value] {
			l.add(l.at(keyNode), key, "is specified twice")
			continue
		}
		seen[keyNode.Value] = true
		if name := keyNode.Value; yamldoc.IsNull(value) && name != "restricted" && name != "servers" && slices.Contains(strings.Split(pluginSettings, ", "), name) {
			continue
		}
		if l.pluginCollection(&p, prefix, keyNode.Value, value) {
			continue
		}
		if value.Kind != yaml.ScalarNode {
			l.add(l.at(value), key, "must be a single value")
			continue
		}
		v := value.Value
		switch keyNode.Value {
		case "required":
			p.Required = l.truth(value, key)
		case "restricted":
			p.Restricted = l.truth(value, key)
		case "override_builtin":
			p.OverrideBuiltin = l.truth(value, key)
		case "deadline":
			d, err := units.Duration(v)
			if err != nil || d < time.Millisecond || d > 30*time.Minute {
				l.add(l.at(value), key, "must be a duration between 1ms and 30m, got %q", short(v))
			}
			p.Deadline = d
		case "maxConcurrency":
			c, err := strconv.Atoi(v)
			if err != nil || c < 1 || c > 1024 {
				l.add(l.at(value), key, "must be between 1 and 1024, got %q", short(v))
			}
			p.MaxConcurrency = c
		case "maxAddressSpaceMiB":
			c, err := strconv.Atoi(v)
			if err != nil || c < 1<<10 || c > 1<<20 {
				l.add(l.at(value), key, "must be between 1024 and 1048576, got %q", short(v))
			}
			p.AddressSpace = uint64(max(c, 0)) << 20
		default:
			l.add(l.at(keyNode), key, "is not a setting; valid keys: "+pluginSettings)
		}
	}
	return p
}

func (l *loader) truth(n *yaml.Node, key string) bool {
	b, err := units.Bool(n.Value)
	if err != nil {
		l.add(l.at(n), key, "must be true or false, got %q", short(n.Value))
	}
	return b
}
