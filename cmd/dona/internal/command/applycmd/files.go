package applycmd

import (
	"strings"
	"unicode/utf8"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp/idlist"
	"github.com/dodona-project/dodona/internal/text/yamldoc"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxServiceFiles is the size of all files together. It fits in the host's 4 MiB request.
const maxServiceFiles = 4_000_000

func readServiceFiles(a *cliapp.App, paths, exclude []string) (files []*donav1.ServiceFile, err error) {
	names, err := findServiceFiles(a, paths, exclude)
	if err != nil {
		return nil, err
	}
	size := 0
	for _, name := range names {
		text, err := a.ReadUnchecked(name, maxServiceFiles)
		if err != nil {
			return nil, cliapp.Configf("%v", err)
		}
		resolved, listBytes, err := idlist.ResolveServiceFile(a, name, text)
		if err != nil {
			return nil, err
		}
		if size += len(name) + len(text) + listBytes; size > maxServiceFiles {
			return nil, cliapp.Configf("the files and their ID lists exceed %d bytes in total; apply them in groups", maxServiceFiles)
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
