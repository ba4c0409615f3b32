package strict

import (
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/internal/text/yamldoc"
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
			v.r.add(key.Line, key.Column, v.child(key.Value).path, "is empty; give it a value, or remove the key")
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

// Nest returns the mapping with "a.b: x" rewritten to "a: {b: x}" for each key a of fields.
func (v Value) Nest(fields Fields) Value {
	dotted := func(key string) bool {
		section, _, ok := strings.Cut(key, ".")
		return ok && fields[section] != nil
	}
	nested := v.Without(dotted)
	for pair := range slices.Chunk(v.node.Content, 2) {
		if !v.IsMapping() || !dotted(pair[0].Value) {
			continue
		}
		outer, inner := *pair[0], *pair[0]
		outer.Value, inner.Value, _ = strings.Cut(pair[0].Value, ".")
		section := &yaml.Node{Kind: yaml.MappingNode, Line: outer.Line, Column: outer.Column, Content: []*yaml.Node{&inner, pair[1]}}
		content := nested.node.Content
		for i := 0; i < len(content); i += 2 {
			if old := content[i+1]; content[i].Value == outer.Value && (old.Kind == yaml.MappingNode || yamldoc.IsNull(old)) {
				section.Content, content = slices.Concat(old.Content, section.Content), slices.Delete(content, i, i+2)
				break
			}
		}
		nested.node.Content = append(content, &outer, section)
	}
	return nested
}
