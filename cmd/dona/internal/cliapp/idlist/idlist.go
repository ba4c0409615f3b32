// Package idlist reads the files that rules name with in_file, so that the host receives
// values and never a path. The flag, segment, apply and diff commands call it.
package idlist

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/idcolumn"
)

const maxFileBytes = 32 << 20

// Parse reads the files of a rule from the command line, and then parses the rule. The
// path - is standard input. suspicion describes a value that is probably a mistake without quotes.
func Parse[T any](a *cliapp.App, rule string, parse func(string) (T, error)) (parsed T, suspicion string, err error) {
	if rule, err = flagrule.ResolveFiles(rule, func(path string) ([]string, error) { return read(a, path) }); err != nil {
		return parsed, "", err
	}
	parsed, err = parse(rule)
	conditions, _ := flagrule.ParseConditions(rule) // those before any arrow
	return parsed, flagrule.RuleWarning(rule, conditions), err
}

// read returns a file's distinct IDs, sorted, so that reordering the file changes nothing.
func read(a *cliapp.App, path string) ([]string, error) {
	text, err := a.ReadUnchecked(path, maxFileBytes)
	if err != nil {
		return nil, err
	}
	column, err := idcolumn.Read(string(text), idcolumn.File)
	for _, heading := range column.Headings {
		a.Warnf("%s:%d: skipped the column name %s", path, heading.Number, heading.Text)
	}
	if invalid, ok := errors.AsType[*idcolumn.LineError](err); ok {
		return nil, fmt.Errorf("%s:%d: %w%s", path, invalid.Number, err, columnAdvice(invalid))
	} else if err != nil {
		return nil, fmt.Errorf("%s %w", path, err)
	}
	if len(column.IDs) == 0 {
		return nil, fmt.Errorf("%s has no IDs; to match nothing, remove the rule", path)
	}
	slices.Sort(column.IDs)
	return column.IDs, nil
}

func columnAdvice(line *idcolumn.LineError) string {
	const format = "; to use one column, pipe cut %s-f 1 FILE to a command with in_file -"
	if !errors.Is(line, idcolumn.ErrSeveral) {
		return ""
	}
	if strings.Contains(line.Text, "\t") {
		return fmt.Sprintf(format, "")
	}
	if i := strings.IndexAny(line.Text, ",;"); i >= 0 {
		return fmt.Sprintf(format, "-d '"+line.Text[i:i+1]+"' ")
	}
	return "; if it is a heading, delete it"
}
