package uncaught

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// An owner is who wrote the code of a frame. A higher one is a more useful place for an error.
type owner uint8

const (
	ofRuntime owner = iota + 1
	ofLibrary
	ofApplication
)

// A frame is one entry of a stack trace. Only its file is always known.
type frame struct {
	file, line, function string
	path                 string
	owner                owner
	key                  string // what identifies it in every version
}

// newFrame returns a frame that its file's name and its function identify.
func newFrame(path, line, function string, o owner) frame {
	file := path[strings.LastIndexAny(path, `/\`)+1:]
	return frame{path: path, file: file, line: line, function: function, owner: o, key: stableWords(file) + " " + stableWords(function)}
}

var (
	word = regexp.MustCompile(`[A-Za-z0-9]+`)
	// generated matches a word that a compiler may have numbered or hashed, such as func3 or 5f2a9c.
	generated = regexp.MustCompile(`\d`)
)

func stableWords(name string) string {
	return strings.Join(slices.DeleteFunc(word.FindAllString(name, -1), generated.MatchString), ".")
}

// A trace is one error, together with its causes.
type trace struct {
	errorType string
	place     frame // the innermost one with the highest owner, in the last error that has one
	isFirst   bool  // the current error of the chain has not set the place yet

	shownType   string // replaces errorType, except in the ID
	hasOwnFrame bool   // the current error of the chain has a frame of the application
	disconnect  disconnect
}

// setType names the current error of the chain.
func (t *trace) setType(name string) {
	t.errorType = name
	t.disconnect.noteType(unqualified(name))
}

func unqualified(name string) string { return name[strings.LastIndexAny(name, `.:\`)+1:] }

// addOuter adds a frame that has called the earlier ones.
func (t *trace) addOuter(f frame) {
	t.disconnect.noteFrame(f)
	if f.owner > t.place.owner || t.isFirst && f.owner == t.place.owner {
		t.place, t.isFirst = f, false
	}
}

// addInner adds a frame that the earlier ones have called.
func (t *trace) addInner(f frame) {
	t.disconnect.noteFrame(f)
	t.hasOwnFrame = t.hasOwnFrame || f.owner == ofApplication
	if f.owner >= t.place.owner {
		t.place = f
	}
}

var (
	notInFile     = regexp.MustCompile(`[^\w$.@+<>\[\]-]+`)
	notInFunction = regexp.MustCompile(`[^\w$.:#?!=*()<>\\-]+`)
)

// result returns nil for a trace that is incomplete or does not count.
func (t *trace) result() *donav1.UncaughtError {
	const maxName = 100
	last := func(name string) string { return name[max(0, len(name)-maxName):] }
	place := last(notInFile.ReplaceAllString(t.place.file, "_"))
	if t.place.line != "" {
		place += ":" + t.place.line
	}
	if t.place.function != "" {
		place += " in " + last(notInFunction.ReplaceAllString(t.place.function, "_"))
	}
	e := &donav1.UncaughtError{
		Id:   fmt.Sprintf("%08x", classify.Hash(unqualified(t.errorType)+" "+t.place.key)),
		Type: last(cmp.Or(t.shownType, t.errorType)), Place: place, Count: 1,
	}
	if t.disconnect.excuses(t.place) || !IsValid(e) {
		return nil
	}
	return e
}

func containsAny(text string, parts ...string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
}

func hasAnyPrefix(text string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(text, prefix) })
}
