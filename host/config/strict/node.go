package strict

import (
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/sdk/shared/yamldoc"
)

// ReadNode is Read for the part of an already parsed file that is at path.
func ReadNode(name, path string, node *yaml.Node, read func(Value)) []Problem {
	r := &reader{name: name}
	read(Value{r: r, node: node, path: path})
	return r.problems
}

// IsMapping reports whether the value is a mapping.
func (v Value) IsMapping() bool { return v.node.Kind == yaml.MappingNode }

// NotEmpty rejects the given keys of a mapping if they have no value. Call it before
// Fields for keys whose absence turns off authentication or a restriction.
func (v Value) NotEmpty(keys ...string) {
	if !v.IsMapping() {
		return
	}
	for pair := range slices.Chunk(v.node.Content, 2) {
		if key := pair[0]; slices.Contains(keys, key.Value) && yamldoc.IsNull(pair[1]) {
			v.r.add(key.Line, key.Column, v.child(key.Value).path, "is empty; give it a value, or remove the key to turn it off")
		}
	}
}

// Without returns the mapping without the keys for which skip is true.
func (v Value) Without(skip func(key string) bool) Value {
	if !v.IsMapping() {
		return v
	}
	node := *v.node
	node.Content = nil
	for pair := range slices.Chunk(v.node.Content, 2) {
		if !skip(pair[0].Value) {
			node.Content = append(node.Content, pair...)
		}
	}
	v.node = &node
	return v
}
