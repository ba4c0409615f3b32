package shape

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"io"
	"math/bits"
	"slices"
)

const whitespace = " \t\r\n"

// outlineDepth is how many objects may enclose a list that an Outline considers.
const outlineDepth = 2

// An Outline has the facts about one JSON document that are compared even without the inspect setting.
type Outline struct {
	Kind               string // such as "a JSON list"; empty if the document is invalid or cut off
	HasItems           bool   // it is a list with items, or has one near the top
	EmptyLists         bool
	HasData, HasErrors bool // as in a GraphQL response

	keys []uint32 // the hashes of at most maxFields top-level keys
}

// LostKeys counts the top-level keys that another document lacks, even those that may be data.
func (o Outline) LostKeys(other Outline) (n int) {
	if len(other.keys) == maxFields { // it may have any of them
		return 0
	}
	for _, key := range o.keys {
		if !slices.Contains(other.keys, key) {
			n++
		}
	}
	return n
}

// Parse returns the shape of a JSON document, or nil if it is invalid. Unless it is complete, it may
// be cut off anywhere.
func Parse(document []byte, complete bool) (*Shape, Outline) {
	p := parser{Shape: OfKind(JSON), document: document}
	p.decoder = jsontext.NewDecoder(bytes.NewBuffer(document), lenient...) // it reads a Buffer without copying
	switch p.value(p.insert(field{}), position{inOutline: true}) {
	case objectType:
		p.outline.Kind = "a JSON object"
	case listType:
		p.outline.Kind = "a JSON list"
	default:
		p.outline.Kind = "a single JSON value"
	}
	if !p.isValid(complete) {
		return nil, Outline{}
	}
	if p.outline.HasErrors {
		p.withErrors = 1
	}
	if !complete {
		return p.Shape, Outline{}
	}
	return p.Shape, p.outline
}

// lenient accepts the same documents as encoding/json.
var lenient = []jsontext.Options{jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true)}

var errKeyNotString = errors.New("an object's key is not a string")

// A parser reads a document up to its first error, which may be that it is cut off.
type parser struct {
	*Shape
	outline  Outline
	document []byte
	decoder  *jsontext.Decoder
	err      error
	filled   []int // the fields with a value in the objects that are open
}

// isValid is called after the top-level value.
func (p *parser) isValid(complete bool) bool {
	if !complete {
		return p.err == nil || errors.Is(p.err, io.ErrUnexpectedEOF)
	}
	return p.err == nil && len(bytes.TrimLeft(p.document[p.decoder.InputOffset():], whitespace)) == 0
}

type position struct {
	depth     int
	inOutline bool
}

// peek returns the kind of the next token, or 0 after an error. The token itself may be cut off.
func (p *parser) peek() jsontext.Kind {
	if p.err != nil {
		return 0
	}
	kind := p.decoder.PeekKind()
	if kind == 0 {
		p.next() // for its error
	}
	return kind
}

// next passes over a token, and reports whether there was a valid one.
func (p *parser) next() bool {
	if p.err == nil {
		_, p.err = p.decoder.ReadToken()
	}
	return p.err == nil
}

// skip passes over a value of any depth.
func (p *parser) skip() {
	if p.err == nil {
		_, p.err = p.decoder.ReadValue()
	}
}

// key reads a key and decodes it, because encoders differ in what they escape.
func (p *parser) key() []byte {
	var quoted []byte
	if quoted, p.err = p.decoder.ReadValue(); p.err != nil {
		return nil
	}
	if bytes.IndexByte(quoted, '\\') >= 0 {
		key, _ := jsontext.AppendUnquote(nil, quoted) // it reports invalid UTF-8, but also replaces it
		return key
	}
	end := int(p.decoder.InputOffset()) // quoted is valid only until the decoder's next call
	return p.document[end-len(quoted)+1 : end-1]
}

func typeOf(kind jsontext.Kind) jsonType {
	switch kind {
	case 0:
		return 0
	case '{':
		return objectType
	case '[':
		return listType
	case '"':
		return stringType
	case 't', 'f':
		return booleanType
	case 'n':
		return nullType
	}
	return numberType
}

// value reads the value of a field, which may be unrecorded. It returns 0 at the document's end.
func (p *parser) value(at int, pos position) jsonType {
	t := typeOf(p.peek())
	if at != unrecorded {
		p.fields[at].types |= t
	}
	switch {
	case pos.depth == maxDepth, at == unrecorded && !pos.inOutline:
		p.skip()
	case t == objectType:
		p.object(at, pos)
	case t == listType:
		p.list(at, pos)
	default:
		p.skip()
	}
	return t
}

func (p *parser) atItem() bool {
	next := p.peek()
	return next != ']' && next != 0
}

func (p *parser) list(at int, pos position) {
	p.next()
	item := unrecorded
	if p.atItem() {
		item = p.child(at, []byte(itemKey))
		p.outline.HasItems = p.outline.HasItems || pos.inOutline
	} else {
		p.outline.EmptyLists = p.outline.EmptyLists || pos.inOutline
	}
	var types jsonType
	for p.atItem() {
		types |= p.value(item, position{depth: pos.depth + 1})
	}
	hasValue := item != unrecorded && types&^nullType != 0
	if hasValue {
		p.fields[item].values++
	}
	if (p.next() || hasValue) && at != unrecorded {
		p.fields[at].lists++
	}
}

func (p *parser) object(at int, pos position) {
	p.next()
	inner := position{depth: pos.depth + 1, inOutline: pos.inOutline && pos.depth < outlineDepth}
	first := len(p.filled)
	var types jsonType
	for p.peek() == '"' {
		key := p.key()
		if p.peek() == 0 {
			break
		}
		if pos.depth == 0 {
			p.noteTopLevel(key)
		}
		if string(key) == "errors" && pos.depth == 0 && p.peek() == '[' {
			p.errorList()
			continue
		}
		if string(key) == "errors" || string(key) == "warnings" { // these are better empty
			p.skip()
			continue
		}
		own := unrecorded
		if isIrregular(key) {
			own = p.irregularChild(at, key)
			key = []byte(anyKey)
		}
		child := p.child(at, key)
		t := p.value(child, inner)
		if own != unrecorded {
			p.fields[own].types |= t
		}
		if t&^nullType != 0 {
			types |= t
			p.fill(first, child)
			p.fill(first, own)
		}
	}
	if next := p.peek(); next != '}' && next != 0 { // to the decoder, `{tr` is only cut off
		p.err = errKeyNotString
	}
	children := p.filled[first:]
	p.filled = p.filled[:first]
	if at != unrecorded && p.looksLikeMap(at, children, types) {
		p.fields[at].isMap = true
	}
	if p.next() && at != unrecorded {
		p.fields[at].objects++
		for _, child := range children {
			p.fields[child].values++
		}
	}
}

// fill notes that a field has a value in the open object, whose fields start at first.
func (p *parser) fill(first, child int) {
	if child != unrecorded && !slices.Contains(p.filled[first:], child) {
		p.filled = append(p.filled, child)
	}
}

// noteTopLevel is called before the value of a top-level key.
func (p *parser) noteTopLevel(key []byte) {
	if len(p.outline.keys) < maxFields {
		p.outline.keys = append(p.outline.keys, hashKey(0, key))
	}
	if string(key) == "data" {
		p.outline.HasData = p.peek() != 'n'
	}
}

// errorList reads the top-level list "errors".
func (p *parser) errorList() {
	p.next()
	p.outline.HasErrors = p.atItem()
	for p.atItem() {
		p.skip()
	}
	p.next()
}

// looksLikeMap reports whether an object's keys may be data, such as the names of users: its values
// have one type, and at least half of its keys are unusual for fields. The items of a list are records.
func (p *parser) looksLikeMap(at int, children []int, types jsonType) bool {
	key := p.fields[at].key
	var keys, common int
	for _, child := range children {
		if !p.fields[child].isIrregular { // anyKey stands for those
			keys++
		}
		if p.fields[child].isCommon {
			common++
		}
	}
	wrapsOne := keys == 1 && types&(objectType|listType) != 0
	isEnvelope := wrapsOne && (at == 0 || key == "data")
	if key == itemKey || isEnvelope || bits.OnesCount8(uint8(types)) != 1 {
		return false
	}
	return 2*common <= keys
}

// child returns the position of a field, which it inserts if necessary.
func (p *parser) child(parent int, key []byte) int {
	if parent == unrecorded {
		return unrecorded
	}
	id := hashKey(p.fields[parent].id, key)
	if at, found := p.index[id]; found {
		return at
	}
	return p.insert(field{id: id, parent: parent, key: string(key), isCommon: isCommon(key)})
}

// irregularChild returns the position of an irregular key's own field, which it inserts if necessary.
func (p *parser) irregularChild(parent int, key []byte) int {
	if parent == unrecorded || p.fields[parent].hasDataKeys {
		return unrecorded
	}
	id := hashKey(p.fields[parent].id, key)
	if at, found := p.index[id]; found && p.fields[at].isIrregular {
		return at
	}
	if isData(key) {
		p.fields[parent].hasDataKeys = true
		return unrecorded
	}
	return p.insert(field{id: id, parent: parent, key: string(key), isIrregular: true})
}

// hashKey extends the hash of a path.
func hashKey(path uint32, key []byte) uint32 {
	const prime = 16777619 // of FNV-1a
	hash := (path ^ '.') * prime
	for _, c := range key {
		hash = (hash ^ uint32(c)) * prime
	}
	return hash
}
