package apply

import (
	"fmt"
	"maps"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxResolved limits the text that resolved rules add to the documents of one request.
const maxResolved = 4 << 20

// resolveRules replaces each rule that uses in_file with the text that the client sent
// for it, and returns the bytes added. Aliases share nodes, so it counts before it replaces.
func resolveRules(roots []*yaml.Node, resolved map[string]string) (added int) {
	found := map[*yaml.Node]string{}
	var visit func(nodes []*yaml.Node)
	visit = func(nodes []*yaml.Node) {
		for _, n := range nodes {
			if text, ok := resolved[n.Value]; ok {
				found[n], added = text, added+len(text)
			}
			visit(n.Content)
		}
	}
	visit(roots)
	for n, text := range found {
		n.Value = text
	}
	return added
}

// brief is text with long lists abridged.
func (s *setting) brief() string {
	short := flagrule.Abridge(s.flag())
	if short == s.flag() {
		return s.text()
	}
	return render(copyFlag(short, &s.source.info, s.source.others).codec())
}

// ListChanges reports the values that an update adds and removes, for each attribute with
// a list. The hash in the brief text also shows values that move between long lists.
func ListChanges(old, next *donav1.FlagRule) (changes []string) {
	if old == nil || next == nil {
		return nil
	}
	var attributes []string
	for _, condition := range slices.Concat(flagrule.AllConditions(old), flagrule.AllConditions(next)) {
		if name := condition.GetAttribute(); isList(condition) && !slices.Contains(attributes, name) {
			attributes = append(attributes, name)
		}
	}
	for _, name := range attributes {
		report := func(verb string, from, without map[string]bool) {
			values := slices.DeleteFunc(slices.Collect(maps.Keys(from)), func(v string) bool { return without[v] })
			if slices.Sort(values); len(values) > 0 {
				changes = append(changes, fmt.Sprintf("%s listed values of %s (%d): %s", verb, name, len(values), summarize(values)))
			}
		}
		before, after := listedValues(old, name), listedValues(next, name)
		report("adds", after, before)
		report("removes", before, after)
	}
	return changes
}

// isList reports whether a condition names users, or compares an attribute with several values.
func isList(c *donav1.Condition) bool {
	return c.GetAttribute() == flagrule.Unit || c.GetAttribute() != "" && len(c.Values) > 1
}

func listedValues(f *donav1.FlagRule, attribute string) map[string]bool {
	values := map[string]bool{}
	for _, t := range append([]*donav1.TargetingRule{{Conditions: f.Prerequisites}}, f.Targeting...) {
		for _, c := range flagrule.Conditions(t) {
			for _, v := range c.Values {
				if c.GetAttribute() == attribute {
					values[v] = true
				}
			}
		}
	}
	return values
}
