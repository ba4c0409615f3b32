package lock

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/internal/text/units"
	"github.com/dodona-project/dodona/internal/text/yamldoc"
)

// maxProblems is how many an error lists.
const maxProblems = 20

// An Error is everything that is wrong with a lock, each line with file, line and
// column; at most 20 of them.
type Error struct {
	Problems []string
}

func (e *Error) Error() string { return strings.Join(e.Problems, "\n") }

// Parse reads a lock. name is the file's, for errors; the error is an *Error.
func Parse(name string, data []byte) (*Lock, error) {
	p := parser{name: name}
	entries := p.parse(data)
	if more := len(p.problems) - maxProblems; more > 0 {
		p.problems = append(p.problems[:maxProblems], fmt.Sprintf("and %d more", more))
	}
	if len(p.problems) > 0 {
		return nil, &Error{Problems: p.problems}
	}
	slices.SortFunc(entries, func(a, b Entry) int { return cmp.Compare(a.Name, b.Name) })
	return &Lock{entries: entries}, nil
}

type parser struct {
	name     string
	problems []string
}

func (p *parser) add(n *yaml.Node, format string, args ...any) {
	where := p.name
	if n != nil {
		where = fmt.Sprintf("%s:%d:%d", p.name, n.Line, n.Column)
	}
	p.problems = append(p.problems, where+": "+fmt.Sprintf(format, args...))
}

func (p *parser) parse(data []byte) (entries []Entry) {
	if len(data) > MaxSize {
		p.add(nil, "is too long: the limit is %d bytes", MaxSize)
		return nil
	}
	list, problem := yamldoc.Parse(data)
	switch {
	case problem != nil:
		p.add(&yaml.Node{Line: problem.Line, Column: problem.Column}, "%s", problem.Text)
		return nil
	case list == nil:
		p.add(nil, "is empty: use [] for a lock file without plugins")
		return nil
	}
	if list.Kind != yaml.SequenceNode || !plain(list) {
		p.add(list, "is not a list of plugins, each with name, version, kind and platforms")
		return nil
	}
	if n := len(list.Content); n > MaxEntries {
		p.add(list, "has %d plugins: the limit is %d", n, MaxEntries)
		return nil
	}
	first := map[string]int{}
	for _, n := range list.Content {
		e, ok := p.entry(n)
		if line, twice := first[e.Name]; twice && ok {
			p.add(n, "duplicate plugin %s, first listed on line %d: only one version can be pinned", e.Name, line)
			continue
		}
		first[e.Name] = n.Line
		entries = append(entries, e)
	}
	return entries
}

// plain reports whether a node has no tag.
func plain(n *yaml.Node) bool { return n.Style&yaml.TaggedStyle == 0 }

var keys = []string{"name", "version", "kind", "platforms"}

// entry reads one plugin, and reports whether all of it held.
func (p *parser) entry(n *yaml.Node) (e Entry, ok bool) {
	before := len(p.problems)
	fields := p.mapping(n, "a plugin entry must be a mapping with "+strings.Join(keys, ", "))
	if len(p.problems) > before {
		return e, false
	}
	for _, f := range fields {
		if !slices.Contains(keys, f.key.Value) {
			p.add(f.key, "unknown key %s: valid keys are %s", quote(f.key.Value), strings.Join(keys, ", "))
		}
	}
	text := func(key string, valid func(string) bool, allowed string) string {
		f, there := find(fields, key)
		switch {
		case !there:
			p.add(n, "%s is missing: must be %s", key, allowed)
		case f.value.Kind != yaml.ScalarNode || !plain(f.value):
			p.add(f.value, "%s is not a single value: must be %s", key, allowed)
		case !valid(f.value.Value):
			p.add(f.value, "%s is %s: must be %s", key, quote(f.value.Value), allowed)
		default:
			return f.value.Value
		}
		return ""
	}
	e.Name = text("name", ValidName, NameRule)
	e.Version = text("version", func(s string) bool { _, ok := ParseVersion(s); return ok }, "a semantic version, such as 1.2.0")
	e.Kind = units.Keyword(text("kind", func(s string) bool { return slices.Contains(Kinds, units.Keyword(s)) }, strings.Join(Kinds, ", ")))
	if f, there := find(fields, "platforms"); there {
		e.Platforms = p.platforms(f.value)
	} else {
		p.add(n, "platforms is missing: list the file digests, such as linux_amd64: sha256:…")
	}
	return e, len(p.problems) == before
}

func (p *parser) platforms(n *yaml.Node) map[string]string {
	all := map[string]string{}
	for _, f := range p.mapping(n, "platforms must be a mapping of <os>_<arch> to sha256:…") {
		switch {
		case !ValidPlatform(f.key.Value):
			p.add(f.key, "invalid platform %s: must be <os>_<arch>, such as linux_amd64", quote(f.key.Value))
		case f.value.Kind != yaml.ScalarNode || !plain(f.value) || !digestGrammar.MatchString(f.value.Value):
			p.add(f.value, "%s has the digest %s: must be sha256: followed by 64 lowercase hex digits", f.key.Value, quote(f.value.Value))
		}
		all[f.key.Value] = f.value.Value
	}
	if len(all) == 0 && n.Kind == yaml.MappingNode {
		p.add(n, "platforms is empty: list the file digests, such as linux_amd64: sha256:…")
	}
	return all
}

type field struct{ key, value *yaml.Node }

func find(fields []field, key string) (field, bool) {
	i := slices.IndexFunc(fields, func(f field) bool { return f.key.Value == key })
	if i < 0 {
		return field{}, false
	}
	return fields[i], true
}

// mapping returns the fields of a mapping, and refuses those that are there twice.
func (p *parser) mapping(n *yaml.Node, expected string) (fields []field) {
	if n.Kind != yaml.MappingNode || !plain(n) {
		p.add(n, "%s", expected)
		return nil
	}
	for i := 0; i+1 < len(n.Content); i += 2 {
		f := field{n.Content[i], n.Content[i+1]}
		switch _, twice := find(fields, f.key.Value); {
		case f.key.Kind != yaml.ScalarNode || !plain(f.key):
			p.add(f.key, "%s", expected)
		case twice:
			p.add(f.key, "duplicate key %s", quote(f.key.Value))
		default:
			fields = append(fields, f)
		}
	}
	return fields
}

func quote(s string) string {
	if len(s) > 80 {
		s = strings.ToValidUTF8(s[:80], "") + "…"
	}
	return fmt.Sprintf("%q", s)
}
