package flags

import (
	"iter"

	"github.com/dodona-project/dodona/internal/spec/flagrule"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Private selects, from a service's flags and segments by key, those that public views lack. It maps
// a flag to the server-only flag that it is or depends on, and a segment to "".
//
// Routing flags and all that they depend on are public, because every caller must route alike. A
// value flag that depends on a private one is private, because it cannot be evaluated alone. A
// segment is public only while a public flag uses it, so it is not revealed before its first flag is
// created or after its last one is deleted.
func Private(flags iter.Seq2[string, *statev1.FlagState]) map[string]string {
	uses, usedBy := map[string][]string{}, map[string][]string{}
	for key, f := range flags {
		for _, c := range flagrule.AllConditions(f.Rule) {
			if used := flagrule.Reference(c); used != "" {
				uses[key], usedBy[used] = append(uses[key], used), append(usedBy[used], key)
			}
		}
	}
	public := map[string]string{}
	for key, f := range flags {
		if flagrule.Routes(f.Rule) {
			markReachable(public, uses, key, key)
		}
	}
	causes := map[string]string{}
	for key, f := range flags {
		if _, routes := public[key]; f.Info.GetServerOnly() && !routes {
			markReachable(causes, usedBy, key, key)
			causes[key] = key
		}
	}
	for key, f := range flags {
		if _, private := causes[key]; !private && !flagrule.IsSegment(f.Rule) {
			markReachable(public, uses, key, key)
		}
	}
	for key, f := range flags {
		if _, used := public[key]; !used && flagrule.IsSegment(f.Rule) {
			causes[key] = ""
		}
	}
	return causes
}

// markReachable gives a mark to key and to all that its edges lead to, unless they have one.
func markReachable(marks map[string]string, edges map[string][]string, key, mark string) {
	if _, marked := marks[key]; marked {
		return
	}
	marks[key] = mark
	for _, next := range edges[key] {
		markReachable(marks, edges, next, mark)
	}
}
