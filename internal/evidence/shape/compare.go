package shape

import (
	"math/bits"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// MaxChanges limits the result of Compare.
const MaxChanges = 64

// A Change is a part of the old version's responses that the new version has never returned.
type Change struct {
	*donav1.ShapeChange
	ID uint32 // the same in every process
	// Seen counts the old version's responses with that part, and Unseen those without it.
	Seen, Unseen int
	// In reports whether one response has that part, or lacks it. It does neither if, for example, it
	// has no record that the field could be in.
	In func(response *Shape) (has, lacks bool)
}

// UsualRate estimates how often the old version lacks the part too, by Laplace's rule of succession.
func (c Change) UsualRate() float32 { return float32(c.Unseen+1) / float32(c.Seen+c.Unseen+2) }

// errorsID follows the IDs of the kinds.
const errorsID = uint32(numKinds) + 1

// Compare returns the fields that the new version has lost. A field that always had a value must be
// missing or null in every response, and any other must have another type. Added fields, the order
// and the values never count.
func Compare(before, after *Shape) (changes []Change) {
	for at, f := range before.fields {
		if before.lostAs(f, after) != "" {
			changes = append(changes, before.changeOf(at, after))
		}
	}
	documents := before.kinds[JSON]
	onlyErrors := after.withErrors > 0 && after.withErrors == after.kinds[JSON]
	if documents > 0 && before.withErrors == 0 && onlyErrors {
		changes = append(changes, Change{
			ShapeChange: &donav1.ShapeChange{Field: "errors", Before: noItems, After: hasItems}, ID: errorsID, Seen: documents,
			In: func(r *Shape) (has, lacks bool) { return r.kinds[JSON] > r.withErrors, r.withErrors > 0 },
		})
	}
	return changes[:min(len(changes), MaxChanges)]
}

// lostAs describes what other responses have in place of one of the shape's fields, or returns "".
func (s *Shape) lostAs(f field, other *Shape) string {
	now := other.find(f.id)
	switch {
	case f.valueTypes() == 0, now.types&f.valueTypes() != 0:
		return ""
	case f.isIrregular && !s.comparesSeparately(f, other):
		return ""
	case now.valueTypes() != 0:
		return now.types.String()
	case !s.isRequired(f, other):
		return ""
	case now.types == nullType:
		return nullType.String()
	}
	parent := other.find(s.fields[f.parent].id)
	if parent.containers(f.key) == 0 || parent.overflows {
		return ""
	}
	return missing
}

// comparesSeparately reports whether an irregular key is a field whose change anyKey does not show.
func (s *Shape) comparesSeparately(f field, other *Shape) bool {
	shared := s.find(hashKey(s.fields[f.parent].id, []byte(anyKey)))
	return s.lostAs(shared, other) == "" && s.isField(f, other)
}

// isRequired reports whether a field has had a value wherever it could.
func (s *Shape) isRequired(f field, other *Shape) bool {
	switch {
	case f.types&nullType != 0, f.key == "error":
		return false
	case f.key == "": // the document
		return true
	case f.values == 0, f.values != s.fields[f.parent].containers(f.key):
		return false
	}
	return f.isCommon || !s.mayBeData(f) || s.isField(f, other)
}

func (s *Shape) changeOf(at int, after *Shape) Change {
	f := s.fields[at]
	change := &donav1.ShapeChange{Field: s.name(at), Before: f.types.String(), After: s.lostAs(f, after)}
	return Change{ShapeChange: change, ID: f.id, Seen: f.responses, In: func(r *Shape) (has, lacks bool) {
		return r.find(f.id).types&f.valueTypes() != 0, s.lostAs(f, r) != ""
	}}
}

var typeNames = [...]string{"an object", "a list", "a string", "a number", "a boolean", "null"}

// String names the first type of a set that is not empty.
func (t jsonType) String() string { return typeNames[bits.TrailingZeros8(uint8(t))] }

// Caller is the kind of client that reads a response.
type Caller uint8

// The callers.
const (
	Program Caller = iota
	OwnPage        // a script of the same site, which changes together with its API
	Browser        // it shows the response
)

const (
	// A kind is usual if it has usualShare of the old version's responses. For the success of a form,
	// formShare is enough, because users make mistakes.
	usualShare = 0.9
	formShare  = 1.0 / 3
)

// CompareKinds returns the usual kind of response that the new version has lost, if any.
func CompareKinds(before, after *Shape, caller Caller, isWrite bool) []Change {
	total, actual := before.Responses(), after.Kind()
	for usual := range numKinds {
		share, isLoss := usualShare, caller.misses(usual, actual)
		if usual == Redirect || usual == Empty {
			everSucceeded := after.kinds[HTML] < after.Responses()
			share, isLoss = formShare, isWrite && !everSucceeded
		}
		seen := before.kinds[usual]
		isUsual := seen > 0 && float64(seen) >= share*float64(total)
		isGone := after.Responses() > 0 && after.kinds[usual] == 0
		if !isUsual || !isGone || !isLoss {
			continue
		}
		return []Change{{
			ShapeChange: &donav1.ShapeChange{Before: usual.String(), After: actual.String()}, ID: 1 + uint32(usual), Seen: seen, Unseen: total - seen,
			In: func(r *Shape) (has, lacks bool) { return r.Kind() == usual, r.Kind() == actual },
		}}
	}
	return nil
}

// misses reports whether a caller cannot use a response in place of the usual one. Redirects and empty
// pages are symptoms of their own.
func (c Caller) misses(usual, actual Kind) bool {
	switch c {
	case Browser:
		return usual == HTML && (actual == JSON || actual == Other)
	case OwnPage:
		return usual == JSON && (actual == HTML || actual == InvalidJSON)
	default:
		return usual == JSON && actual != Redirect
	}
}
