package shape

import (
	"bytes"
	_ "embed"
	"strings"
	"sync"

	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// A key may be personal data, such as the name of a user. It appears in a field's name only if it
// consists of common words, or if it belongs to a record that is not private to one client.

// A key is irregular if it is longer than maxKeyLen, starts with a digit, has more than maxKeyDigits
// digits, or has a character other than ASCII letters, digits, "_" and "-", apart from a leading "@" or
// "$". Such a key is often data, such as an ID, so it is never named, and the values under an object's
// irregular keys share one shape.
const (
	maxKeyLen    = 40
	maxKeyDigits = 2
)

// isIrregular reports whether a key is not spelled like an identifier.
func isIrregular(key []byte) bool {
	digits := 0
	for i, c := range key {
		switch {
		case isLower(c), isUpper(c), c == '_', c == '-':
		case c >= '0' && c <= '9' && i > 0:
			digits++
		case (c == '@' || c == '$') && i == 0:
		default:
			return true
		}
	}
	return len(key) == 0 || len(key) > maxKeyLen || digits > maxKeyDigits
}

func isLower(c byte) bool { return c >= 'a' && c <= 'z' }
func isUpper(c byte) bool { return c >= 'A' && c <= 'Z' }

//go:embed common_words.txt
var wordList string

var commonWords = sync.OnceValue(func() map[string]bool {
	words := map[string]bool{}
	for word := range strings.FieldsSeq(wordList) {
		words[word], words[word+"s"] = true, true
	}
	return words
})

// isCommon reports whether all words of a key, in any case convention, are usual in the names of fields.
func isCommon(key []byte) bool {
	key = bytes.TrimLeft(key, "_@$")
	words, word := commonWords(), make([]byte, 0, maxKeyLen)
	for i, c := range key {
		isSeparator := c == '_' || c == '-'
		startsWord := isUpper(c) && i > 0 && isLower(key[i-1])
		if isSeparator || startsWord {
			if !words[string(word)] {
				return false
			}
			word = word[:0]
		}
		if isUpper(c) {
			c += 'a' - 'A'
		}
		if !isSeparator {
			word = append(word, c)
		}
	}
	return words[string(word)]
}

// mayBeData reports whether a field's key seems to come from the application's data.
func (s *Shape) mayBeData(f field) bool {
	isInMap := f.key != itemKey && s.fields[f.parent].isMap
	return f.key == anyKey || f.isIrregular || isInMap
}

func (s *Shape) mayName(f field) bool {
	isOrdinary := f.isShared && !s.mayBeData(f) && !classify.LooksLikeID(f.key)
	return f.isCommon || isOrdinary
}

// name returns a field's path, such as items[].price. One that is too long has only hashes.
func (s *Shape) name(at int) string {
	if name := s.path(at, s.mayName); len(name) <= classify.MaxFieldLen {
		return name
	}
	return s.path(at, func(field) bool { return false })
}

func (s *Shape) path(at int, mayName func(field) bool) (path string) {
	for ; at != 0; at = s.fields[at].parent {
		switch f := s.fields[at]; {
		case f.key == itemKey:
			path = itemKey + path
		case f.key == anyKey, mayName(f):
			path = "." + f.key + path
		default:
			path = "." + classify.PrivateKey(f.key) + path
		}
	}
	return strings.TrimPrefix(path, ".")
}
