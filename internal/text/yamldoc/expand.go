package yamldoc

import (
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

const (
	maxExpansion = 4 << 20 // bytes that aliases may add to a document
	nodeSize     = 8       // counted for each node in addition to its text
)

type expander struct {
	sizes  map[*yaml.Node]int // of the anchored nodes that are fully expanded
	budget *Budget
}

// A Budget limits the expansion of aliases across documents and files.
type Budget struct{ left int }

// NewBudget returns the budget of one call to Parse.
func NewBudget() *Budget { return &Budget{maxExpansion} }

func (e *expander) expand(root *yaml.Node) (*yaml.Node, *Problem) {
	if _, problem := e.walk(root); problem != nil {
		return nil, problem
	}
	if root.Kind == yaml.MappingNode {
		var kept []*yaml.Node
		for pair := range slices.Chunk(root.Content, 2) {
			if !strings.HasPrefix(pair[0].Value, "x-") || !hasAnchor(pair[1]) {
				kept = append(kept, pair...)
			}
		}
		root.Content = kept
	}
	return root, nil
}

// walk expands n in place and returns its expanded size.
func (e *expander) walk(n *yaml.Node) (int, *Problem) {
	if n.Kind == yaml.AliasNode {
		size, complete := e.sizes[n.Alias]
		if !complete {
			return 0, problemAt(n, "has an alias inside its own anchor")
		}
		if e.budget.left -= size; e.budget.left < 0 {
			return 0, problemAt(n, fmt.Sprintf("has aliases that expand to more than %d MiB", maxExpansion>>20))
		}
		line, column := n.Line, n.Column
		*n = *n.Alias
		n.Line, n.Column = line, column
		return size, nil
	}
	size := nodeSize + len(n.Value)
	for _, child := range n.Content {
		childSize, problem := e.walk(child)
		if problem != nil {
			return 0, problem
		}
		size += childSize
	}
	if n.Anchor != "" {
		e.sizes[n] = size
	}
	if n.Kind == yaml.MappingNode && slices.ContainsFunc(n.Content, isMergeKey) {
		return size, merge(n)
	}
	return size, nil
}

func isMergeKey(n *yaml.Node) bool { return n.Tag == "!!merge" }

func hasAnchor(n *yaml.Node) bool { return n.Anchor != "" || slices.ContainsFunc(n.Content, hasAnchor) }

// merge resolves the << keys of a mapping. Its own keys win, then earlier sources.
// Without an anchor or alias, << is an ordinary key, as stored configurations expect.
func merge(n *yaml.Node) *Problem {
	var content, sources []*yaml.Node
	definedBy := map[string]int{} // index in sources, or -1 for n
	for pair := range slices.Chunk(n.Content, 2) {
		switch key, value := pair[0], pair[1]; {
		case !isMergeKey(key) || !hasAnchor(value):
			content, definedBy[key.Value] = append(content, pair...), -1
		case sources != nil:
			return problemAt(key, "has << twice in one mapping; write <<: [*first, *second]")
		case value.Kind == yaml.SequenceNode:
			sources = value.Content
		default:
			sources = pair[1:]
		}
	}
	for i, source := range sources {
		if source.Kind != yaml.MappingNode {
			return problemAt(source, "can merge only mappings with <<")
		}
		for pair := range slices.Chunk(source.Content, 2) {
			// A duplicate within one source is kept for the caller to report.
			if by, defined := definedBy[pair[0].Value]; !defined || by == i {
				content, definedBy[pair[0].Value] = append(content, pair...), i
			}
		}
	}
	n.Content = content
	return nil
}
