package source

import (
	"crypto/sha256"
	"slices"

	"github.com/dodona-project/dodona/host/pool/proxylist"
)

// version identifies the text from which a list was parsed, so that it need not be parsed again.
// It is zero if the text has several pages, or gives another list at a later time.
type version struct {
	etag   string
	digest [sha256.Size]byte // a file's size and mtime can survive an edit
}

// digestOf covers a text and what else decides how it is read.
func digestOf(text []byte, headers ...string) (sum [sha256.Size]byte) {
	h := sha256.New()
	for _, header := range headers {
		h.Write([]byte(header + "\n"))
	}
	h.Write([]byte{0})
	h.Write(text)
	h.Sum(sum[:0])
	return sum
}

// SameEntries reports whether two lists are from successive reads that found the same entries.
// It takes constant time. Either list may be nil.
func (l *List) SameEntries(other *List) bool {
	if l == nil || other == nil || len(l.Entries) == 0 {
		return false
	}
	return len(l.Entries) == len(other.Entries) && &l.Entries[0] == &other.Entries[0]
}

// shareEntries makes the list use the entries of the previous one, if they are equal.
func (l *List) shareEntries(previous *List) {
	if previous != nil && slices.EqualFunc(l.Entries, previous.Entries, proxylist.Entry.Equal) {
		l.Entries = previous.Entries
	}
}
