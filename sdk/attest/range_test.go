package attest

import (
	"encoding/hex"
	"strings"
	"testing"
)

func TestRangeLimitsAreReported(t *testing.T) {
	all, hashes := lines(service, 10)
	removed := &Older{4, hex.EncodeToString(hashes[4][:]), "segments/checkout"}
	phrases := map[string]string{
		"empty":   "the requested range is empty",
		"removed": "events up to entry 4:",
		"before":  "events before entry",
		"after":   "events after entry",
		"arrival": "when hosts received",
	}
	for _, tc := range []struct {
		name        string
		first, last uint64
		from, to    int64
		older       *Older
		want        string
	}{
		{"whole chain", 1, 10, 0, 0, nil, ""},
		{"from a time", 3, 10, 5, 0, nil, "before arrival"},
		{"up to a time", 1, 6, 0, 9, nil, "after arrival"},
		{"no entries in the range", 0, 0, 5, 9, nil, "empty arrival"},
		{"the range may have been deleted", 0, 0, 5, 9, removed, "empty removed arrival"},
		{"all remaining entries", 5, 10, 0, 0, removed, "removed"},
		{"later remaining entries", 7, 10, 5, 0, removed, "removed before arrival"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			r := report(all, hashes, tc.first, tc.last)
			r.FromUnix, r.ToUnix, r.Older, r.NextSeq = tc.from, tc.to, tc.older, 0
			got := strings.Join(verify(t, Options{}, sign(r)).NotProvable, "\n")
			for name, phrase := range phrases {
				if want := strings.Contains(tc.want, name); strings.Contains(got, phrase) != want {
					t.Errorf("mentions %q: want %t, got:\n%s", phrase, want, got)
				}
			}
		})
	}
}
