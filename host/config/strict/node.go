package strict

import "go.yaml.in/yaml/v3"

// ReadNode is Read for the part of an already parsed file that is at path.
func ReadNode(name, path string, node *yaml.Node, read func(Value)) []Problem {
	r := &reader{name: name}
	read(Value{r: r, node: node, path: path})
	return r.problems
}

// IsMapping reports whether the value is a mapping.
func (v Value) IsMapping() bool { return v.node.Kind == yaml.MappingNode }
