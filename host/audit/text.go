package audit

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// wording is an entry's text while it is being written. Each step takes the keys that it has put
// into words, and the others become facts, so no detail is lost if a step does not know it.
type wording struct {
	*donav1.AuditText
	kind, actor string
	rest        map[string]string
}

// textOf puts an entry into words. It accepts the entries of any release.
func textOf(e *donav1.AuditEntry) *donav1.AuditText {
	w := &wording{AuditText: &donav1.AuditText{}, kind: e.Kind, actor: e.Actor, rest: maps.Clone(e.Detail)}
	if changed := e.Detail["change_kind"]; changed != "" {
		w.kind = changed
	}
	w.Title = cmp.Or(titles[w.kind], capitalize(asWords(w.kind)))
	if summarize := summaries[w.kind]; summarize != nil {
		summarize(w)
	}
	if w.kind != e.Kind {
		w.Title = titles[e.Kind] + ": " + w.Title
	}
	for _, key := range slices.Concat(kinds[e.Kind], slices.Sorted(maps.Keys(w.rest))) {
		value := w.take(key)
		if value != "" && value != "[]" && !isInternal(key) {
			w.Facts = append(w.Facts, &donav1.AuditFact{Name: factName(key), Value: factValue(key, value)})
		}
	}
	return w.AuditText
}

func (w *wording) take(key string) string {
	value := w.rest[key]
	delete(w.rest, key)
	return value
}

func (w *wording) takeList(key string) []string {
	if value := w.take(key); value != "" {
		return strings.Split(value, ",")
	}
	return nil
}

// say sets the summary to the clauses that are not empty.
func (w *wording) say(clauses ...string) {
	w.Summary = strings.Join(slices.DeleteFunc(clauses, func(c string) bool { return c == "" }), "; ")
}

// isInternal reports whether a key serves only verifiers and programs.
func isInternal(key string) bool {
	isDigest := strings.HasSuffix(key, "sha256") || strings.HasSuffix(key, "digest") || key == "last_hash"
	return isDigest || slices.Contains([]string{"id", "written_ms", "change_seq", "change_kind", "assignment_epoch"}, key)
}

func factName(key string) string { return cmp.Or(factNames[key], capitalize(asWords(key))) }

func factValue(key, value string) string {
	switch key {
	case "from_ms", "to_ms", "not_after_ms", "change_ms", "access_ms":
		return instant(value)
	case "reason", "note", "exit", "settings", "missing", "advisory", "name":
		return value // free text
	case "variant", "rollout_variant", "default_variant", "value":
		return value // true and false are names here
	}
	switch value {
	case "true":
		return "yes"
	case "false":
		return "no"
	}
	return spaced(value)
}

// unknownBeginning is the start of a gap that may reach back to any time, in Unix milliseconds.
const unknownBeginning = 1

func instant(unixMS string) string {
	ms, err := strconv.ParseInt(unixMS, 10, 64)
	if err != nil {
		return unixMS
	}
	switch ms {
	case 0:
		return "not set"
	case unknownBeginning:
		return "an unknown time"
	}
	return time.UnixMilli(ms).UTC().Format(time.DateTime) + " UTC"
}

// spaced makes a [Value] readable.
func spaced(list string) string {
	return strings.ReplaceAll(strings.ReplaceAll(list, ", ", ","), ",", ", ")
}

func asWords(name string) string {
	return strings.ReplaceAll(strings.ReplaceAll(name, "_", " "), ".", " ")
}

func capitalize(text string) string {
	if text == "" || text[0] < 'a' || text[0] > 'z' {
		return text
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

func choose(condition bool, yes, no string) string {
	if condition {
		return yes
	}
	return no
}
