package strict

import (
	"strings"

	"go.yaml.in/yaml/v3"
)

// Position returns the problem's line and column, or zeros if it is not in a file.
func (p Problem) Position() (line, column int) { return p.line, p.col }

// Node returns the value's node. Do not modify it.
func (v Value) Node() *yaml.Node { return v.node }

// At returns another node of the document, with suffix (".key" or "[2]") added to the path.
func (v Value) At(node *yaml.Node, suffix string) Value {
	return Value{r: v.r, node: node, path: strings.TrimPrefix(v.path+suffix, ".")}
}

// Valid calls read and reports whether it found no problem.
func (v Value) Valid(read func(Value)) bool {
	before := len(v.r.problems)
	read(v)
	return len(v.r.problems) == before
}
