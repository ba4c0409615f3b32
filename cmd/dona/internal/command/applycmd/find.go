package applycmd

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// A finder expands the paths of -f to file names.
type finder struct {
	app      *cliapp.App
	patterns []string
	matched  map[string]bool // patterns
	seen     map[string]bool // real paths
	names    []string
}

// findServiceFiles returns each file once, however many paths and links lead to it.
func findServiceFiles(a *cliapp.App, paths, exclude []string) ([]string, error) {
	f := &finder{app: a, matched: map[string]bool{}, seen: map[string]bool{}}
	for _, text := range exclude {
		pattern := strings.TrimPrefix(path.Clean(filepath.ToSlash(text)), "**/")
		if _, err := path.Match(pattern, ""); err != nil || strings.Contains(pattern, "**/") {
			return nil, cliapp.Usagef("--exclude must be a pattern with *, ? or [...], such as tests/*.yaml, got %s", limits.Quote(text))
		}
		f.patterns = append(f.patterns, pattern)
	}
	for _, name := range paths {
		if info, _ := os.Stat(name); name == "-" || info == nil || !info.IsDir() {
			if !f.excludes(name) {
				f.add(name)
			}
		} else if found, err := f.walk(name); err != nil {
			return nil, cliapp.Configf("%v", err)
		} else if !found {
			return nil, cliapp.Configf("%s has no .yaml, .yml or .json files", name)
		}
	}
	for _, pattern := range f.patterns {
		if !f.matched[pattern] {
			a.Warnf("--exclude %s matches nothing", pattern)
		}
	}
	if len(f.names) == 0 {
		return nil, cliapp.Configf("no service files remain after --exclude")
	}
	return f.names, nil
}

func (f *finder) add(name string) {
	if key := realPath(name); !f.seen[key] {
		f.seen[key], f.names = true, append(f.names, name)
	}
}

// walk adds a directory's files recursively, without hidden entries and schemas. It reports
// whether the directory had any, or had entries that were excluded or already read.
func (f *finder) walk(dir string) (found bool, err error) {
	resolved := realPath(dir)
	if f.seen[resolved] {
		return true, nil
	}
	f.seen[resolved] = true
	entries, err := os.ReadDir(dir)
	for i := 0; err == nil && i < len(entries); i++ {
		name, base := filepath.Join(dir, entries[i].Name()), strings.ToLower(entries[i].Name())
		info, statErr := os.Stat(name) // follows links
		switch isDir := statErr == nil && info.IsDir(); {
		case f.excludes(name):
			found = true
		case strings.HasPrefix(base, ".") || strings.HasSuffix(base, ".schema.json"):
		case isDir && contains(realPath(name), resolved):
			f.app.Warnf("skipped %s: it links to a directory that contains it", name)
		case isDir:
			var below bool
			below, err = f.walk(name)
			found = found || below
		case slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(base)):
			f.add(name) // reading it reports a broken link
			found = true
		case statErr != nil:
			f.app.Warnf("skipped a broken link: %v", statErr)
		}
	}
	return found, err
}

// excludes reports whether a pattern matches the last elements of a path.
func (f *finder) excludes(name string) (excluded bool) {
	elements := strings.Split(filepath.ToSlash(filepath.Clean(name)), "/")
	for _, pattern := range f.patterns {
		tail := elements[max(0, len(elements)-1-strings.Count(pattern, "/")):]
		if ok, _ := path.Match(pattern, strings.Join(tail, "/")); ok { // the pattern is valid
			f.matched[pattern], excluded = true, true
		}
	}
	return excluded
}

func contains(dir, name string) bool {
	relative, err := filepath.Rel(dir, name)
	return err == nil && filepath.IsLocal(relative)
}

// realPath returns an absolute path without links, or name if that fails.
func realPath(name string) string {
	absolute, _ := filepath.Abs(name)
	if resolved, err := filepath.EvalSymlinks(absolute); err == nil && absolute != "" {
		return resolved
	}
	return name
}
