package apply

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
	"github.com/dodona-project/dodona/internal/text/units"
)

// Limits of a JSON value or plugin configuration.
const (
	maxJSONDepth = 100
	maxJSONItems = 1 << 16
)

func plainNode(s string) *yaml.Node { return &yaml.Node{Kind: yaml.ScalarNode, Value: s} }

// stringNode also quotes what YAML 1.1 tools read as a boolean or a merge key, and avoids
// block scalars, which do not preserve all whitespace.
func stringNode(s string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: s}
	if _, err := units.Bool(s); err == nil || s == "<<" || strings.ContainsFunc(s, invisible) {
		n.Style = yaml.DoubleQuotedStyle
	}
	return n
}

// invisible reports whether a character could hide or reorder text on a reviewer's screen.
// U+FFFD counts too, because a file may contain it only as an escape.
func invisible(r rune) bool {
	if r >= ' ' && r <= '~' {
		return false
	}
	return !unicode.IsPrint(r) || r == unicode.ReplacementChar || unicode.Is(unicode.Other_Default_Ignorable_Code_Point, r)
}

// escapeInvisible escapes what the YAML encoder does not, such as bidirectional controls.
// stringNode has put all such characters inside double quotes.
func escapeInvisible(text string) string {
	needsEscape := func(r rune) bool { return r > unicode.MaxASCII && invisible(r) }
	if !strings.ContainsFunc(text, needsEscape) {
		return text
	}
	var out strings.Builder
	for _, r := range text {
		if needsEscape(r) {
			out.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		} else {
			out.WriteRune(r)
		}
	}
	return out.String()
}

// jsonNode converts a decoded JSON value.
func jsonNode(value any) *yaml.Node {
	n := &yaml.Node{Kind: yaml.SequenceNode}
	switch value := value.(type) {
	case map[string]any:
		n.Kind = yaml.MappingNode
		for _, key := range slices.Sorted(maps.Keys(value)) {
			n.Content = append(n.Content, stringNode(key), jsonNode(value[key]))
		}
	case []any:
		for _, item := range value {
			n.Content = append(n.Content, jsonNode(item))
		}
	case string:
		return stringNode(value)
	case json.Number:
		return plainNode(value.String())
	case bool:
		return plainNode(strconv.FormatBool(value))
	default:
		return plainNode(encodeJSON(value))
	}
	return n
}

// jsonValue converts a node that a codec wrote. Numbers keep all their digits.
func jsonValue(n *yaml.Node) any {
	switch {
	case n.Kind == yaml.MappingNode:
		m := map[string]any{}
		for pair := range slices.Chunk(n.Content, 2) {
			m[pair[0].Value] = jsonValue(pair[1])
		}
		return m
	case n.Kind == yaml.SequenceNode:
		items := []any{}
		for _, item := range n.Content {
			items = append(items, jsonValue(item))
		}
		return items
	case n.Tag == "" && json.Valid([]byte(n.Value)):
		return json.RawMessage(n.Value)
	}
	return n.Value
}

// readJSON differs from strict.Value.Any in that numbers keep all their digits.
func readJSON(v strict.Value, depth int) any {
	switch n := v.Node(); {
	case depth > maxJSONDepth:
		v.Refuse("is nested deeper than %d levels", maxJSONDepth)
		return nil
	case n.Kind == yaml.MappingNode:
		m := map[string]any{}
		v.Entries(maxJSONItems, func(key string, v strict.Value) { m[key] = readJSON(v, depth+1) })
		return m
	case n.Kind == yaml.SequenceNode:
		items := []any{}
		v.Items(maxJSONItems, func(_ int, v strict.Value) { items = append(items, readJSON(v, depth+1)) })
		return items
	case n.Style&yaml.TaggedStyle != 0: // Any rejects it
	case n.ShortTag() == "!!str":
		return n.Value
	case n.ShortTag() == "!!int" || n.ShortTag() == "!!float":
		if !json.Valid([]byte(n.Value)) {
			v.Refuse("must be a number such as 25 or -0.5, or a quoted string, got %s", limits.Quote(n.Value))
			return nil
		}
		return json.Number(n.Value)
	}
	return v.Any()
}

func encodeJSON(value any) string {
	var out strings.Builder
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(value) // callers pass only decoded JSON
	return strings.TrimSpace(out.String())
}

// decodePlain decodes a boolean or an integer, as most values are, without the cost of a decoder.
func decodePlain(text string) (value any, ok bool) {
	if text == "true" || text == "false" {
		return text == "true", true
	}
	if n, err := strconv.Atoi(text); err == nil && strconv.Itoa(n) == text {
		return json.Number(text), true
	}
	return nil, false
}

func decodeJSON(text string) (value any) {
	if plain, ok := decodePlain(text); ok {
		return plain
	}
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	_ = decoder.Decode(&value) // validated before it was stored
	return value
}

func render(c codec) string {
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	_ = encoder.Encode(c.write()) // fails only on invalid UTF-8, which protobuf strings exclude
	_ = encoder.Close()
	return escapeInvisible(out.String())
}

// child returns an entry of a mapping or a numbered item of a list, or nil.
func child(n *yaml.Node, name string) (key, value *yaml.Node) {
	if i, err := strconv.Atoi(name); err == nil && n.Kind == yaml.SequenceNode && i >= 0 && i < len(n.Content) {
		return n.Content[i], n.Content[i]
	}
	for pair := range slices.Chunk(n.Content, 2) {
		if n.Kind == yaml.MappingNode && pair[0].Value == name {
			return pair[0], pair[1]
		}
	}
	return nil, nil
}
