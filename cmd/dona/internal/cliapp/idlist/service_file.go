package idlist

import (
	"path/filepath"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/text/yamldoc"
)

// ResolveServiceFile returns the rules of a service file that use in_file, each with its
// resolved text, and the size of that text for all uses. Paths are relative to the file.
func ResolveServiceFile(a *cliapp.App, name string, content []byte) (resolved map[string]string, size int, err error) {
	dir := filepath.Dir(name)
	if target, err := filepath.EvalSymlinks(dir); err == nil { // so that .. is the real parent
		dir = target
	}
	readRelative := func(path string) ([]string, error) {
		if !filepath.IsAbs(path) {
			path = filepath.Join(dir, path)
		}
		if path == "-" { // not standard input
			path = "./-"
		}
		return read(a, path)
	}
	resolved = map[string]string{}
	docs, _ := yamldoc.ParseAll(content, yamldoc.NewBudget()) // validation reports syntax errors
	for _, doc := range docs {
		for _, rule := range ruleNodes(doc, 0) {
			text, err := flagrule.ResolveFiles(rule.Value, readRelative)
			if err != nil {
				return nil, 0, cliapp.Configf("%s:%d:%d: %v", name, rule.Line, rule.Column, err)
			}
			if text != rule.Value {
				resolved[rule.Value], size = text, size+len(rule.Value)+len(text)
			}
		}
	}
	return resolved, size, nil
}

// ruleNodes returns the items of the match and require keys of a document's flags and segments.
func ruleNodes(n *yaml.Node, depth int) (rules []*yaml.Node) {
	if depth == 3 {
		return n.Content
	}
	for i := 0; n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
		key := n.Content[i].Value
		if depth == 0 && (key == "flags" || key == "segments") || depth == 1 || depth == 2 && (key == "match" || key == "require") {
			rules = append(rules, ruleNodes(n.Content[i+1], depth+1)...)
		}
	}
	return rules
}
