package config

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/spec/strict"
	"github.com/dodona-project/dodona/internal/text/secretfile"
	"github.com/dodona-project/dodona/internal/text/textfile"
)

var pathVariable = regexp.MustCompile(`^~[^/]*|^\$[A-Za-z_]\w*|\$\{[^}]*\}?`)

// expandPath replaces a leading ~ or $NAME, and every ${NAME}.
func expandPath(path string, getenv func(string) string) (expanded string, err error) {
	expanded = pathVariable.ReplaceAllStringFunc(path, func(reference string) string {
		name := strings.Trim(reference, "${}")
		if name == "~" {
			name = "HOME"
		}
		value := getenv(name)
		if value == "" {
			err = fmt.Errorf("cannot expand %q; use ~/, an environment variable that is set, or the full path", short(reference))
		}
		return value
	})
	return expanded, err
}

// inUse reports whether a path that would otherwise be expanded exists as written. A
// configuration that opened a store there must keep opening it.
func inUse(key, path string) bool {
	if entries, err := os.ReadDir(path); err == nil && key == "data_dir" {
		return len(entries) > 0
	}
	_, err := os.Stat(path)
	return err == nil
}

// expandPaths runs last, so that an overridden path needs no variable.
func (l *loader) expandPaths(environ []string) {
	getenv := func(name string) string {
		for _, e := range environ {
			if value, ok := strings.CutPrefix(e, name+"="); ok {
				return value
			}
		}
		return os.Getenv(name)
	}
	for _, s := range Settings() {
		path, where := l.values[s.Key], l.from[s.Key]
		if !s.path || !pathVariable.MatchString(path) && !strings.EqualFold(path, "null") {
			continue
		}
		if inUse(s.Key, path) {
			l.warn(where, s.Key, "using the existing path literally named %q; move it and update the setting", short(path))
		} else if expanded, err := expandPath(path, getenv); err != nil {
			l.add(where, s.Key, "%s", err)
		} else {
			l.set(s, where, expanded)
		}
	}
}

// setNull leaves the default for a key without a value, unless that would select another
// store or lift a restriction.
func (l *loader) setNull(s Setting, written, where, spelling string) {
	switch {
	case written == "store.url", s.path && inUse(s.Key, spelling):
		l.setAs(s, written, where, spelling)
	case spelling != "" && slices.Contains([]string{"store.redis.cluster", "trust_domain", "environment"}, s.Key):
		l.setAs(s, written, where, spelling)
		l.warn(where, written, "using the literal name %q; quote it, or remove the key to use the default", spelling)
	}
}

func (l *loader) warn(where, key, format string, args ...any) {
	l.config.Warnings = append(l.config.Warnings, Problem{Where: where, Key: key, Text: fmt.Sprintf(format, args...)})
}

func (l *loader) checkPasswordFiles() {
	for _, key := range []string{"store.redis.password_file", "store.redis.sentinel_password_file"} {
		data, _ := secretfile.Read(l.values[key], maxSecretLen) // the store reports errors
		if password := textfile.TrimBlankLines(string(data)); password != textfile.Trim(password) {
			l.warn(l.from[key], key, "the password starts or ends with whitespace, which is sent as part of it")
		}
	}
}

// ReadPath reads a path that is relative to configFile, and expands ~ and variables.
func ReadPath(configFile string, into *string) func(strict.Value) {
	resolve := func(path string) string {
		if filepath.IsAbs(path) {
			return path
		}
		return filepath.Join(filepath.Dir(configFile), path)
	}
	return func(v strict.Value) {
		if v.String(into, nil); *into == "" {
			return
		}
		var err error
		if !inUse(v.Path(), resolve(*into)) {
			*into, err = expandPath(*into, os.Getenv)
		}
		if *into = resolve(*into); err != nil {
			v.Refuse("%s", err)
		}
	}
}
