package classify

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// The symptoms of a changed shape. A difference with ChangedField may end in a field, as in
// "shape:GET /orders items[].price".
const (
	ChangedField = "shape"
	ChangedKind  = "media-type"
)

// MaxFieldLen is the longest name of a field, in bytes.
const MaxFieldLen = 100

const keyPattern = `(\*|#[0-9a-f]{4}|[\pL\w@$:-]+)`

var fieldName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(\[\]|` + keyPattern + `)(\[\]|\.` + keyPattern + `)*$`)
})

// IsField reports whether a name is the path of a JSON field.
func IsField(name string) bool { return len(name) <= MaxFieldLen && fieldName().MatchString(name) }

// SplitField separates a field from the page before it. A path contains no space.
func SplitField(name string) (page, field string) {
	_, path, _ := strings.Cut(name, "/")
	_, field, found := strings.Cut(path, " ")
	if !found || field == "" {
		return name, ""
	}
	return strings.TrimSuffix(name, " "+field), field
}

// PrivateKey names a JSON key that may be personal data. The hash is short, so that many keys have
// the same one, while those of one object almost never do.
func PrivateKey(key string) string {
	hash := Hash(key)
	return fmt.Sprintf("#%04x", uint16(hash^hash>>16))
}

// LooksLikeID reports whether a route would omit a word.
func LooksLikeID(word string) bool { return isID(word) }

// sameField also matches a key with its private name.
func sameField(a, b string) bool {
	keys := func(field string) []string { return strings.Split(strings.ReplaceAll(field, "[]", ".[]"), ".") }
	return slices.EqualFunc(keys(a), keys(b), func(a, b string) bool {
		return a == b || a == PrivateKey(b) || b == PrivateKey(a)
	})
}
