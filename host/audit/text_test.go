package audit

import (
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// entryOf reads "KIND KEY=VALUE ...".
func entryOf(text string) *donav1.AuditEntry {
	words := strings.Fields(text)
	e := &donav1.AuditEntry{Kind: words[0], Actor: "apitoken:ci", Detail: map[string]string{}}
	for _, word := range words[1:] {
		key, value, _ := strings.Cut(word, "=")
		e.Detail[key] = value
	}
	e.Text = textOf(e)
	return e
}

func shownParts(text *donav1.AuditText) []string {
	parts := []string{text.Title}
	if text.Summary != "" {
		parts = append(parts, text.Summary)
	}
	for _, fact := range text.Facts {
		parts = append(parts, fact.Name+" "+fact.Value)
	}
	for _, row := range text.Rows {
		parts = append(parts, strings.Join(row.Cells, " "))
	}
	return parts
}

func TestEntriesInWords(t *testing.T) {
	for entry, want := range map[string]string{
		"flag.set flag=f action=update changed=disabled rollout_percent=0":                                                                                                "Flag enabled | f: now enabled",
		"flag.set flag=f action=revert changed=rollout_percent,rules previous_percent=5 rollout_percent=10":                                                               "Flag reverted | f: percentage from 5% to 10%; rules changed; still enabled",
		"flag.set flag=f disabled=true rollout_percent=25 default_variant=false":                                                                                          "Flag changed | f: disabled | Default variant false | Percentage 25%",
		"flag.set flag=segment:staff action=create rules=1 rules_sha256=ab type=bool":                                                                                     "Segment created | staff | Rules 1",
		"policy.set changed=cross_boundary,residency allowed_regions=a,b":                                                                                                 "Policy changed | Calls across boundaries are now forbidden; allowed regions are now a, b",
		"region.set region=zurich boundary=ch previous_boundary=eu":                                                                                                       "Region changed | zurich: boundary from eu to ch",
		"total.change change_kind=boundary.exception service=web granted=true":                                                                                            "Copy of a change of the rules: Boundary exception granted | Calls to web may cross boundaries",
		"rollout.hold deferred=ABORTED reason=waiting percent=0 from_percent=5":                                                                                           "Abort deferred | waiting",
		"residency.gap reason=older_host caller=- caller_region=- count=1 longest_ms=0 instance=- boundary=- risk=- first_ms=1 last_ms=86400000 from_ms=1 to_ms=86400000": "Gap in the residency record | From an unknown time | To 1970-01-02 00:00:00 UTC | Older host   Calls may have left a boundary unknown 1",
		"plugin.reload name=p":                 "Plugin reload requested | Name p",
		"token.create not_after_ms=86400000":   "Bootstrap token created | Expires 1970-01-02 00:00:00 UTC",
		"last_resort.begin healthy_before=a,b": "Last resort begin | Healthy before a, b",
		"call.flow caller=a,b count=1":         "Calls between regions | Caller a, b | Count 1",
		"flag.exposure flag=f,g variant=on,off reason=split,default count=3,4 config_version=1,1": "Flag exposures | f on split 3 | g off default 4",
		"call.flow caller=web,- caller_region=a,a caller_source=network,network boundary=eu,eu endpoint_region=a,b endpoint_source=network,network " +
			"result=inside,crossing count=80,5 failed=1,0": "Calls between regions | web a a Stayed inside eu 80 1 | unknown a b Left eu without an exception 5 0",
	} {
		if got := strings.Join(shownParts(entryOf(entry).Text), " | "); got != want {
			t.Errorf("%s:\n got %s\nwant %s", entry, got, want)
		}
	}
}

func TestAnUnknownKindIsItsOwnTitle(t *testing.T) {
	if got := entryOf("some_later.kind").Text.Title; got != "Some later kind" {
		t.Errorf("the title is %q", got)
	}
}

func TestEveryKindHasATitleAndIsFoundByItsWords(t *testing.T) {
	for kind, keys := range kinds {
		if titles[kind] == "" {
			t.Errorf("%s has no title in titles.go", kind)
		}
		for _, e := range []*donav1.AuditEntry{entryOf(kind), entryOf(kind + " " + strings.Join(keys, "=1 ") + "=1")} {
			for _, part := range shownParts(e.Text) {
				if !mentions(e, searchForm(part)) {
					t.Errorf("%s: a search does not find %q", kind, part)
				}
			}
			if mentions(e, "absent") {
				t.Errorf("%s: a search finds any word", kind)
			}
		}
	}
}
