package fetch

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/classify"
)

// An Outline describes a JSON document without its values.
type Outline struct {
	Kind               string   // empty unless the document is valid and complete
	keys               []uint32 // hashes
	HasItems           bool     // it is a list with items, or has one near the top
	EmptyLists         bool
	HasData, HasErrors bool // as in a GraphQL response
}

const (
	listDepth = 2
	maxKeys   = 64

	jsonList   = "a JSON list"
	jsonObject = "a JSON object"
)

// problemLists are better empty.
var problemLists = []string{"errors", "warnings"}

// IsJSON includes types such as application/hal+json.
func IsJSON(mediaType string) bool {
	return mediaType == "application/json" || strings.HasSuffix(mediaType, "+json")
}

func outlineOf(body []byte) (o Outline) {
	var document any
	if json.Unmarshal(body, &document) != nil {
		return o
	}
	switch v := document.(type) {
	case []any:
		o.Kind = jsonList
	case map[string]any:
		o.Kind = jsonObject
		problems, _ := v["errors"].([]any)
		o.HasData, o.HasErrors = v["data"] != nil, len(problems) > 0
		keys := slices.Sorted(maps.Keys(v))
		for _, key := range keys[:min(len(keys), maxKeys)] {
			o.keys = append(o.keys, classify.Hash(key))
		}
	default:
		o.Kind = "a single JSON value"
	}
	o.findLists(document, listDepth)
	return o
}

func (o *Outline) findLists(value any, depth int) {
	switch v := value.(type) {
	case []any:
		o.HasItems = o.HasItems || len(v) > 0
		o.EmptyLists = o.EmptyLists || len(v) == 0
	case map[string]any:
		for key, child := range v {
			if depth > 0 && !slices.Contains(problemLists, key) {
				o.findLists(child, depth-1)
			}
		}
	}
}

// LostKeys counts the top-level keys that another outline lacks. Keys may be data, so they are
// not named.
func (o Outline) LostKeys(other Outline) (n int) {
	for _, key := range o.keys {
		if !slices.Contains(other.keys, key) {
			n++
		}
	}
	return n
}
