// Package yamldoc parses the YAML files of all programs into a tree with positions. It
// decodes the text, skips empty documents, and expands aliases and merge keys under a
// size limit. Callers validate keys and values, usually through internal/spec/strict.
package yamldoc

import (
	"bytes"
	"errors"
	"io"
	"regexp"
	"slices"
	"sort"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/internal/text/textfile"
)

// A Problem prevents a file from being parsed.
type Problem struct {
	Line, Column int    // from 1; Column is 1 if only the line is known
	Text         string // follows the file's name
}

// Parse returns the root of the only document that is not empty, or nil if there is
// none. The tree has no aliases. It may share nodes, so do not modify it. Top-level keys
// that start with "x-" and define an anchor are omitted.
func Parse(data []byte) (*yaml.Node, *Problem) {
	return onlyDocument(ParseAll(data, NewBudget()))
}

// ParseStored is Parse for a document that a host has already accepted, which may contain U+FFFD.
func ParseStored(data []byte) (*yaml.Node, *Problem) {
	return onlyDocument(parseText(textfile.DecodeUnchecked(data), NewBudget()))
}

func onlyDocument(docs []*yaml.Node, problem *Problem) (*yaml.Node, *Problem) {
	switch len(docs) {
	case 0:
		return nil, problem
	case 1:
		return docs[0], nil
	}
	return nil, problemAt(docs[1], "must contain only one YAML document")
}

// ParseAll is Parse for a file that may have several documents.
func ParseAll(data []byte, budget *Budget) ([]*yaml.Node, *Problem) {
	text := textfile.DecodeUnchecked(data)
	if i := bytes.IndexFunc(text, textfile.IsUndecoded); i >= 0 {
		return nil, encodingProblem(text[:i])
	}
	return parseText(text, budget)
}

func parseText(text []byte, budget *Budget) ([]*yaml.Node, *Problem) {
	text = fromJSON(text)
	docs, err := documents(text)
	if err != nil {
		return nil, syntaxProblem(text, err)
	}
	e := expander{sizes: map[*yaml.Node]int{}, budget: budget}
	for i, doc := range docs {
		var problem *Problem
		if docs[i], problem = e.expand(doc); problem != nil {
			return nil, problem
		}
	}
	return docs, nil
}

// IsNull reports whether a value is missing, null or ~.
func IsNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

func problemAt(n *yaml.Node, text string) *Problem { return &Problem{n.Line, n.Column, text} }

// encodingProblem reports the character that follows the valid text.
func encodingProblem(valid []byte) *Problem {
	line := 1 + bytes.Count(valid, []byte("\n"))
	column := 1 + utf8.RuneCount(valid[bytes.LastIndexByte(valid, '\n')+1:])
	return &Problem{line, column, "is not valid YAML: invalid UTF-8, NUL or U+FFFD; save the file as UTF-8, or as UTF-16 with a byte order mark"}
}

// documents returns the roots of the documents that are not empty.
func documents(text []byte) (roots []*yaml.Node, err error) {
	for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var doc yaml.Node
		if err := decoder.Decode(&doc); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, err
		}
		if root := doc.Content[0]; !IsNull(root) || root.Value != "" {
			roots = append(roots, root)
		}
	}
	return roots, nil
}

var (
	parserError = regexp.MustCompile(`(?s)^(?:yaml: )?(?:line (\d+): )?(.*)`)
	// For these errors the parser reports the start of the enclosing block or value.
	misplaced    = regexp.MustCompile(`expected key|'-' indicator|tab character`)
	tabIndent    = regexp.MustCompile(`^[ -]*\t`)
	leadingAt    = regexp.MustCompile(`^[ -]*@|^.*?(?:: +|[\[,] *)@`)
	noBreakSpace = regexp.MustCompile(`^[ -]*(?:[\w.]+:)?(\x{a0})`)
)

func syntaxProblem(text []byte, err error) *Problem {
	m := parserError.FindStringSubmatch(err.Error())
	lines, reason := slices.Collect(bytes.Lines(text)), m[2]
	number, _ := strconv.Atoi(m[1]) // 0 if there is none
	for i, line := range lines[:min(number+1, len(lines))] {
		if at := noBreakSpace.FindSubmatchIndex(line); at != nil {
			return &Problem{i + 1, at[2] + 1, "is not valid YAML: replace the no-break space with a space"}
		}
	}
	if number == 0 || misplaced.MatchString(reason) {
		number = sort.Search(len(lines), func(n int) bool {
			_, partial := documents(bytes.Join(lines[:n], nil))
			return partial != nil && partial.Error() == err.Error()
		})
	}
	number = min(max(number, 1), len(lines))
	line, offset := lines[number-1], 0
	switch {
	case strings.HasPrefix(reason, "unknown anchor"): // the name may be an unquoted password
		offset, reason = bytes.IndexByte(line, '*'), "unknown anchor; define it first, or quote a value that starts with *"
	case strings.HasPrefix(reason, "control characters"):
		offset = bytes.IndexFunc(line, func(r rune) bool { return unicode.IsControl(r) && !unicode.IsSpace(r) })
	case tabIndent.Match(line) && (strings.Contains(reason, "tab") || strings.Contains(reason, "any token")):
		offset, reason = bytes.IndexByte(line, '\t'), "indent with spaces, not tabs"
	case strings.Contains(reason, "any token") && leadingAt.Match(line):
		offset, reason = len(leadingAt.Find(line))-1, `quote a value that starts with @, as in - "@unit in u1 -> true"`
	case bytes.HasPrefix(line, []byte("```")):
		reason = "remove the Markdown code fence"
	case strings.Contains(reason, "alphabetic or numeric") && bytes.Contains(line, []byte("*")):
		offset, reason = bytes.IndexByte(line, '*'), `quote a value that starts with *, as in "*.example.com"`
	}
	return &Problem{number, 1 + utf8.RuneCount(line[:max(offset, 0)]), "is not valid YAML: " + reason}
}
