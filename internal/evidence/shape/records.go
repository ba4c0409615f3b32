package shape

import (
	"math/bits"
	"regexp"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// A key that the old version always returns is a field, unless its object is a map. A map's keys are
// data, which a new process may lack. Spelling does not show the difference, so this file also
// considers the other keys on both versions.

// maxRecordKeys is the size above which an object whose values have one type is a dictionary. A
// smaller one is a dictionary too if the new version lacks most of its keys, or if it is nested and has
// only numbers and no "id", as counters do. These rules do not apply to the items of a list, which are
// records, or to keys that are common in field names, such as "total". A top-level object of up to
// maxRecordKeys strings is compared key by key, unless it is empty on the new version. The irregular keys
// beside a key that is clearly data may disappear too, because they belong to the same map.
const maxRecordKeys = 32

var (
	standardName = regexp.MustCompile(`(?i)(?:iso|sha|rfc|ed)[\d_-]+|@odata`)
	// dataKey matches a number, a path, an address, a hash, and a word with a serial number.
	dataKey = regexp.MustCompile(`^\PL*$|(?:^| )/|.@|\d\pL+\d|\d{4}|(?:^|\W|_)\d{3}`)
)

// isData reports whether an irregular key cannot be the name of a field.
func isData(key []byte) bool {
	if len(key) > classify.MaxFieldLen || classify.StaticExtension(string(key)) != "" {
		return true
	}
	return dataKey.Match(key) && dataKey.Match(standardName.ReplaceAll(key, []byte("s")))
}

// members returns the keys of the objects at a position, apart from those that are only null.
func (s *Shape) members(parentID uint32) (found []field) {
	at, exists := s.index[parentID]
	if !exists {
		return nil
	}
	for _, f := range s.fields[at+1:] {
		isKey := f.key != anyKey && f.key != itemKey
		if f.parent == at && isKey && f.valueTypes() != 0 {
			found = append(found, f)
		}
	}
	return found
}

// isField reports whether an irregular key, or one in an object that looks like a map, names a field.
func (s *Shape) isField(f field, other *Shape) bool {
	parent := s.fields[f.parent]
	if f.key == anyKey || parent.hasDataKeys || other.find(parent.id).hasDataKeys {
		return false
	}
	before, after := s.members(parent.id), other.members(parent.id)
	isNewHost := func(m field) bool { return strings.Contains(m.key, ".") && s.find(m.id).types == 0 }
	if strings.Contains(f.key, ".") && slices.ContainsFunc(after, isNewHost) {
		return false
	}
	var types jsonType
	var constant, kept int
	var hasID, hasRegularKey bool
	for _, m := range before {
		types |= m.valueTypes()
		hasID = hasID || m.key == "id"
		hasRegularKey = hasRegularKey || !m.isIrregular
		if m.values < parent.objects {
			continue
		}
		constant++
		if other.find(m.id).types != 0 {
			kept++
		}
	}
	isDocument, isMixed := f.parent == 0, bits.OnesCount8(uint8(types)) > 1
	looksDeclared := hasRegularKey || isDocument
	isRecord := parent.key == itemKey || isMixed && looksDeclared
	hasOneField := len(before) == 1 && !parent.isMap
	switch {
	case f.isIrregular && isRecord:
		return true
	case len(before) > maxRecordKeys, len(after) == 0:
		return false
	case isDocument && (types == stringType || hasOneField):
		return 2*constant > len(before)
	case types == stringType, hasID:
		return 2*kept >= len(before)
	case types == numberType && !isDocument: // counters, which start empty
		return false
	}
	return 2*kept > len(before)
}
