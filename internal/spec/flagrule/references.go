package flagrule

import (
	"fmt"
	"slices"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// MaxReferences limits the flags and segments that one evaluation can visit. Repeated
// visits count, since they could otherwise multiply at each level.
const MaxReferences = 256

// Reference returns the key of the flag or segment that a condition tests, if any.
func Reference(c *donav1.Condition) string {
	if c.GetSegment() != "" {
		return SegmentPrefix + c.GetSegment()
	}
	return c.GetFlag()
}

// Describe turns a key into "flag NAME" or "segment NAME".
func Describe(key string) string {
	if name, ok := strings.CutPrefix(key, SegmentPrefix); ok {
		return "segment " + name
	}
	return "flag " + key
}

// Graph validates the references among the flags and segments of a service.
type Graph struct {
	flags   map[string]*donav1.FlagRule
	visited map[string]visit
}

type visit struct {
	references int
	err        error
}

// NewGraph indexes flags by key. The last flag with a key wins.
func NewGraph(flags []*donav1.FlagRule) *Graph {
	g := &Graph{flags: make(map[string]*donav1.FlagRule, len(flags)), visited: map[string]visit{}}
	for _, f := range flags {
		g.flags[f.GetFlag()] = f
	}
	return g
}

// Check reports a cycle, a dangling reference or too many references in a flag or in
// anything that it depends on.
func (g *Graph) Check(key string) error { return g.visit(key, nil).err }

func (g *Graph) visit(key string, path []string) (v visit) {
	if known, ok := g.visited[key]; ok {
		return known
	}
	if at := slices.Index(path, key); at >= 0 {
		return visit{err: fmt.Errorf("dependency cycle: %.300s -> %s", strings.Join(path[at:], " -> "), key)}
	}
	defer func() { g.visited[key] = v }()
	for _, c := range AllConditions(g.flags[key]) {
		target := Reference(c)
		if target == "" {
			continue
		}
		if err := checkTarget(c, g.flags[target]); err != nil {
			return visit{err: fmt.Errorf("%s depends on %s, which %w", Describe(key), Describe(target), err)}
		}
		below := g.visit(target, append(path, key))
		if below.err != nil {
			return below
		}
		if v.references += 1 + below.references; v.references > MaxReferences {
			return visit{err: fmt.Errorf("%s has more than %d direct and indirect references", Describe(key), MaxReferences)}
		}
	}
	return v
}

func checkTarget(c *donav1.Condition, target *donav1.FlagRule) error {
	if target == nil || IsSegment(target) != (c.GetSegment() != "") {
		return fmt.Errorf("is missing or invalid")
	}
	if Routes(target) { // its variants come and go with deployments
		return nil
	}
	var variants []string
	for _, value := range target.GetValues() {
		variants = append(variants, value.GetVariant())
	}
	for _, variant := range c.GetValues() {
		if !slices.Contains(variants, variant) {
			return fmt.Errorf("has no variant %.130q (it has %.200s)", variant, strings.Join(variants, ", "))
		}
	}
	return nil
}
