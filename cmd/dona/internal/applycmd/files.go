package applycmd

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/idlist"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/shared/yamldoc"
)

// maxServiceFiles is the size of all files together. It fits in the host's 4 MiB request.
const maxServiceFiles = 4_000_000

func readServiceFiles(a *cliapp.App, paths []string) (files []*donav1.ServiceFile, err error) {
	var names []string
	for _, path := range paths {
		found, err := serviceFileNames(path)
		if err != nil {
			return nil, cliapp.Configf("%v", err)
		}
		if len(found) == 0 {
			return nil, cliapp.Configf("%s has no .yaml, .yml or .json files", path)
		}
		names = append(names, found...)
	}
	size, seen := 0, map[string]bool{}
	for _, name := range names {
		if seen[filepath.Clean(name)] {
			continue
		}
		seen[filepath.Clean(name)] = true
		text, err := a.ReadInputUpTo(name, maxServiceFiles)
		if err != nil {
			return nil, cliapp.Configf("%v", err)
		}
		resolved, listBytes, err := idlist.ResolveServiceFile(a, name, text)
		if err != nil {
			return nil, err
		}
		if size += len(name) + len(text) + listBytes; size > maxServiceFiles {
			return nil, cliapp.Configf("the files exceed %d bytes in total; apply them in groups", maxServiceFiles)
		}
		if name == "-" {
			name = "stdin"
		}
		if !utf8.Valid(text) { // cannot be sent to the host
			if _, p := yamldoc.ParseAll(text, yamldoc.NewBudget()); p != nil {
				return nil, cliapp.Configf("%s:%d:%d: %s", name, p.Line, p.Column, p.Text)
			}
		}
		files = append(files, &donav1.ServiceFile{Name: strings.ToValidUTF8(name, "?"), Content: string(text), ResolvedRules: resolved})
	}
	return files, nil
}

// serviceFileNames expands a directory recursively, without hidden entries and schemas.
func serviceFileNames(path string) (names []string, err error) {
	if info, _ := os.Stat(path); path == "-" || info == nil || !info.IsDir() {
		return []string{path}, nil
	}
	err = fs.WalkDir(os.DirFS(path), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		base := strings.ToLower(entry.Name())
		switch hidden := strings.HasPrefix(base, "."); {
		case hidden && entry.IsDir():
			return fs.SkipDir
		case hidden || entry.IsDir() || strings.HasSuffix(base, ".schema.json"):
		case slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(base)):
			names = append(names, filepath.Join(path, name))
		}
		return nil
	})
	return names, err
}
