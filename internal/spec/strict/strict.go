// Package strict decodes the YAML configuration of the host, the CLI, the gateway and the
// checker. Callers pass [Read] a function that declares the allowed keys with [Value.Fields].
//
// It rejects unknown and duplicate keys, wrong types, tags and second documents, and expands
// aliases and merge keys. It reports all errors together, each with its position, key and
// allowed values. It does no I/O.
package strict

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/text/yamldoc"
)

// Bounds of a document.
const (
	MaxBytes    = 1 << 20
	MaxProblems = 20 // that Error prints; it holds all
	maxDepth    = 16 // of what Any reads
)

// Problem is one thing that is wrong.
type Problem struct {
	Where string // file:line:col, or the flag or variable
	Key   string // path of the setting; empty when the document itself is wrong
	Text  string // continues the key: "is 70000 (allowed: …)"

	line, col int
}

func (p Problem) String() string {
	if p.Key == "" {
		return p.Where + ": " + p.Text
	}
	return p.Where + ": " + p.Key + ": " + p.Text
}

// Error is everything that is wrong with a document, in its order.
type Error struct {
	Problems []Problem
}

func (e *Error) Error() string {
	lines := make([]string, 0, MaxProblems+1)
	for i, p := range e.Problems {
		if i == MaxProblems {
			lines = append(lines, fmt.Sprintf("and %d more", len(e.Problems)-MaxProblems))
			break
		}
		lines = append(lines, p.String())
	}
	return strings.Join(lines, "\n")
}

// Load returns the text of a file. The error continues the file's name.
func Load(name string) ([]byte, error) {
	info, err := os.Stat(name)
	if err != nil {
		return nil, errors.Unwrap(err)
	}
	if !info.Mode().IsRegular() { // a FIFO would block, a device never end
		return nil, errors.New("is not a regular file")
	}
	if info.Size() > MaxBytes {
		return nil, fmt.Errorf("is too large: %d bytes, maximum %d", info.Size(), MaxBytes)
	}
	data, err := os.ReadFile(name)
	if err != nil {
		return nil, errors.Unwrap(err)
	}
	return data, nil
}

// Read parses text and gives its root to document. name stands for the text in
// problems, as a file's name does. The error is an *Error or nil; after an
// error, what document has filled in means nothing.
func Read(name string, text []byte, document func(root Value)) error {
	return read(name, text, document, yamldoc.Parse)
}

// ReadStored is Read for a document that a host has already accepted; see yamldoc.ParseStored.
func ReadStored(name string, text []byte, document func(root Value)) error {
	return read(name, text, document, yamldoc.ParseStored)
}

type parser func([]byte) (*yaml.Node, *yamldoc.Problem)

func read(name string, text []byte, document func(root Value), parse parser) error {
	r := &reader{name: name}
	if root, ok := r.parse(text, parse); ok {
		document(root)
	}
	if len(r.problems) > 0 {
		slices.SortStableFunc(r.problems, func(a, b Problem) int {
			return cmp.Or(cmp.Compare(a.line, b.line), cmp.Compare(a.col, b.col))
		})
		return &Error{Problems: r.problems}
	}
	return nil
}

type reader struct {
	name     string
	problems []Problem
}

func (r *reader) add(line, col int, key, format string, args ...any) {
	line, col = max(line, 1), max(col, 1)
	r.problems = append(r.problems, Problem{
		Where: fmt.Sprintf("%s:%d:%d", r.name, line, col), Key: key, Text: fmt.Sprintf(format, args...), line: line, col: col,
	})
}

func (r *reader) parse(text []byte, parse parser) (root Value, ok bool) {
	if len(text) > MaxBytes {
		r.add(1, 1, "", "is too large: %d bytes, maximum %d", len(text), MaxBytes)
		return root, false
	}
	node, problem := parse(text)
	switch {
	case problem != nil:
		r.add(problem.Line, problem.Column, "", "%s", problem.Text)
	case node == nil:
		r.add(1, 1, "", "is empty; expected a mapping of settings")
	}
	return Value{r: r, node: node}, node != nil
}

// Value is one place of a document: a node and the path to it.
type Value struct {
	r    *reader
	node *yaml.Node
	path string
}

// Path is the key as problems name it, such as upstreams[0].source.url.
func (v Value) Path() string { return v.path }

// Refuse says what is wrong with the value; the text continues its path.
func (v Value) Refuse(format string, args ...any) {
	v.r.add(v.node.Line, v.node.Column, v.path, format, args...)
}

// Fields are the keys that a mapping may have, and who reads each.
type Fields map[string]func(Value)

func (f Fields) String() string {
	names := make([]string, 0, len(f))
	for name := range f {
		names = append(names, name)
	}
	return sorted(names)
}

// Fields reads a mapping: each value goes to the function of its key, in the
// document's order. Keys that are unknown or stand twice, and required ones that
// are missing, are problems. An optional key without a value counts as absent; see
// [Value.NotEmpty].
func (v Value) Fields(fields Fields, required ...string) {
	if !v.is(yaml.MappingNode, "a mapping with "+fields.String()) {
		return
	}
	seen := map[string]bool{}
	v.each(func(key Value, word string, value Value) {
		read, known := fields[word]
		switch {
		case !known:
			key.Refuse("is not a setting (allowed: %s)", fields)
		case seen[word]:
			key.Refuse("is specified twice")
		case !yamldoc.IsNull(value.node) || slices.Contains(required, word):
			read(value)
		}
		seen[word] = true
	})
	for _, word := range required {
		if !seen[word] {
			v.child(word).Refuse("is required")
		}
	}
}

// Entries reads a mapping whose keys are the operator's own words, at most most
// of them. Keys that stand twice are problems.
func (v Value) Entries(most int, read func(key string, value Value)) {
	if !v.is(yaml.MappingNode, "a mapping") {
		return
	}
	if n := len(v.node.Content) / 2; n > most {
		v.Refuse("has %d entries (allowed: at most %d)", n, most)
		return
	}
	seen := map[string]bool{}
	v.each(func(key Value, word string, value Value) {
		if seen[word] {
			key.Refuse("is specified twice")
			return
		}
		seen[word] = true
		read(word, value)
	})
}

// Items reads a sequence of at most most values.
func (v Value) Items(most int, read func(i int, item Value)) {
	if !v.is(yaml.SequenceNode, "a list") {
		return
	}
	if n := len(v.node.Content); n > most {
		v.Refuse("has %d items (allowed: at most %d)", n, most)
		return
	}
	for i, item := range v.node.Content {
		read(i, Value{r: v.r, node: item, path: fmt.Sprintf("%s[%d]", v.path, i)})
	}
}

// each calls read with every key of a mapping, its word, and its value.
func (v Value) each(read func(key Value, word string, value Value)) {
	for i := 0; i+1 < len(v.node.Content); i += 2 {
		keyNode, valueNode := v.node.Content[i], v.node.Content[i+1]
		key := Value{r: v.r, node: keyNode, path: v.child(keyNode.Value).path}
		if keyNode.Kind != yaml.ScalarNode || !key.plain() {
			if keyNode.Kind != yaml.ScalarNode {
				key.path = v.path
				key.Refuse("has a non-scalar key")
			}
			continue
		}
		read(key, keyNode.Value, Value{r: v.r, node: valueNode, path: key.path})
	}
}

func (v Value) child(word string) Value {
	word = short(word)
	if v.path != "" {
		word = v.path + "." + word
	}
	return Value{r: v.r, node: v.node, path: word}
}

// is reports whether the value is of a kind; it refuses the value otherwise.
func (v Value) is(kind yaml.Kind, what string) bool {
	if !v.plain() {
		return false
	}
	if v.node.Kind != kind {
		v.Refuse("is %s (allowed: %s)", v.kind(), what)
		return false
	}
	return true
}

// plain rejects tags.
func (v Value) plain() bool {
	if v.node.Style&yaml.TaggedStyle != 0 {
		v.Refuse("has the tag %s (allowed: values without tags)", limits.Quote(v.node.Tag))
		return false
	}
	return true
}

func (v Value) kind() string {
	switch v.node.Kind {
	case yaml.MappingNode:
		return "a mapping"
	case yaml.SequenceNode:
		return "a list"
	}
	if v.node.ShortTag() == "!!null" {
		return "empty"
	}
	return "a single value"
}
