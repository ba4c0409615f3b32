// Package shape defines the shape of a response: its kind, and for JSON its fields and their types.
// It keeps no value. The rehearsal and the callers that sample traffic both add up the shapes of each
// version's responses, and [Compare] the sums.
package shape

import (
	"bytes"
	"strings"
)

// Kind is the kind of a successful response.
type Kind uint8

// The kinds.
const (
	Redirect Kind = iota
	Empty
	HTML
	JSON
	InvalidJSON
	Other
	numKinds
)

var kindNames = [numKinds]string{"a redirect", "empty", "HTML", "JSON", "invalid JSON", "another type of content"}

func (k Kind) String() string { return kindNames[k] }

// Fields beyond these limits are not compared.
const (
	maxFields    = 256
	maxIrregular = 64 // in addition, so that a large map displaces no other field
	maxDepth     = 12
)

// A Shape describes any number of responses. Its zero value describes none.
type Shape struct {
	kinds      [numKinds]int
	withErrors int     // the responses with a top-level list "errors" that is not empty
	fields     []field // the document comes first, and every field after its parent
	index      map[uint32]int
	irregular  int // how many of the fields are
}

// A field is a position in a document. The items of a list share one, as do an object's irregular
// keys. An irregular key that may be a name also has a field of its own, without children.
type field struct {
	id     uint32 // a hash of its path
	parent int
	key    string
	types  jsonType

	// An object or list is counted at its end, so a document that is cut off has no missing fields.
	objects, lists int
	values         int // how many of the parent's objects or lists had a value other than null here
	responses      int // that had such a value

	client    uint32 // the first that received it
	isShared  bool   // another client did too
	isCommon  bool   // the key consists of common words
	isMap     bool   // its keys may be data
	overflows bool   // it has children that were not recorded

	isIrregular bool
	hasDataKeys bool // it has irregular keys without a field of their own
}

// The keys of the fields that stand for several.
const (
	itemKey = "[]"
	anyKey  = "*"
)

// A jsonType is a set of types.
type jsonType uint8

const (
	objectType jsonType = 1 << iota
	listType
	stringType
	numberType
	booleanType
	nullType
)

// IsJSON includes media types such as application/hal+json.
func IsJSON(mediaType string) bool {
	return mediaType == "application/json" || strings.HasSuffix(mediaType, "+json")
}

// MayBeJSON includes the media types that a server sends if an application specifies none.
func MayBeJSON(mediaType string) bool {
	isDefault := mediaType == "" || mediaType == "text/html" || mediaType == "text/plain"
	return isDefault || IsJSON(mediaType)
}

// OfKind returns the shape of a response whose fields are not compared.
func OfKind(kind Kind) *Shape {
	s := &Shape{}
	s.kinds[kind] = 1
	return s
}

// OfMediaType returns the shape of a response as a browser would show it, or nil if it has no media type.
func OfMediaType(mediaType string) *Shape {
	switch {
	case mediaType == "":
		return nil
	case mediaType == "text/html", mediaType == "application/xhtml+xml":
		return OfKind(HTML)
	case IsJSON(mediaType):
		return OfKind(JSON)
	}
	return OfKind(Other)
}

// Of returns the shape of a body, or of its start unless it is complete. It returns nil if that shows nothing.
func Of(mediaType string, body []byte, complete bool) *Shape {
	body = bytes.TrimLeft(body, "\ufeff"+whitespace)
	switch {
	case len(body) == 0 && complete:
		return OfKind(Empty)
	case len(body) == 0:
		return nil
	case IsJSON(mediaType), body[0] == '{', body[0] == '[':
		if s, _ := Parse(body, complete); s != nil {
			return s
		}
		return OfKind(InvalidJSON)
	case mediaType == "text/html" && body[0] == '<':
		return OfKind(HTML)
	}
	return OfKind(Other)
}

// Kind returns the most frequent kind.
func (s *Shape) Kind() (most Kind) {
	for kind := range numKinds {
		if s.kinds[kind] > s.kinds[most] {
			most = kind
		}
	}
	return most
}

// Responses counts the responses that the shape describes.
func (s *Shape) Responses() (n int) {
	for _, count := range s.kinds {
		n += count
	}
	return n
}

// HasErrors reports whether a response has a top-level list "errors" that is not empty.
func (s *Shape) HasErrors() bool { return s.withErrors > 0 }

// Anybody is the client of a public response.
const Anybody = ^uint32(0)

// Client combines the hashes of a recipient's identity and network. Only clients that differ in both
// are different people, because one person may move, or get another token.
func Client(identity, network uint32) uint32 { return identity<<16 | uint32(uint16(network)) }

func areDifferentPeople(a, b uint32) bool { return a>>16 != b>>16 && uint16(a) != uint16(b) }

// Add includes one response, which may be nil. client identifies its recipient.
func (s *Shape) Add(response *Shape, client uint32) {
	if response == nil {
		return
	}
	s.kinds[response.Kind()]++
	s.withErrors += response.withErrors
	positions := make([]int, len(response.fields))
	for i, f := range response.fields {
		at, found := s.index[f.id]
		if !found {
			at = s.insert(field{id: f.id, parent: positions[f.parent], key: f.key, isCommon: f.isCommon, isIrregular: f.isIrregular, client: client})
		}
		positions[i] = at
		if at != unrecorded {
			s.fields[at].add(f, client)
		}
	}
}

func (f *field) add(other field, client uint32) {
	f.types |= other.types
	f.objects += other.objects
	f.lists += other.lists
	f.values += other.values
	if other.valueTypes() != 0 {
		f.responses++
	}
	isShared := client == Anybody || areDifferentPeople(client, f.client)
	f.isShared = f.isShared || isShared
	f.isMap = f.isMap || other.isMap
	f.overflows = f.overflows || other.overflows
	f.hasDataKeys = f.hasDataKeys || other.hasDataKeys
}

// unrecorded is the position of a field that a shape does not have.
const unrecorded = -1

// insert returns the position of a new field, or unrecorded if the shape is full.
func (s *Shape) insert(f field) int {
	switch {
	case f.parent == unrecorded:
		return unrecorded
	case f.isIrregular && s.irregular == maxIrregular:
		s.fields[f.parent].hasDataKeys = true
		return unrecorded
	case f.isIrregular:
		s.irregular++
	case len(s.fields)-s.irregular == maxFields:
		s.fields[f.parent].overflows = true
		return unrecorded
	case s.index == nil:
		s.index = map[uint32]int{}
	}
	s.index[f.id] = len(s.fields)
	s.fields = append(s.fields, f)
	return len(s.fields) - 1
}

// find returns the zero field if there is none with that ID.
func (s *Shape) find(id uint32) field {
	if at, found := s.index[id]; found {
		return s.fields[at]
	}
	return field{}
}

func (f field) valueTypes() jsonType { return f.types &^ nullType }

// containers counts how often a child with that key could have had a value.
func (f field) containers(childKey string) int {
	if childKey == itemKey {
		return f.lists
	}
	return f.objects
}
