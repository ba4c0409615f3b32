package trial

import (
	"context"
	"strings"
	"testing"
)

func TestUpgradeVerdict(t *testing.T) {
	// Each word is a target. Its letters are the results of the serving and the new version, and
	// then, if the calls are repeated, of the new and the serving one.
	results := map[byte]result{'p': passed, 'f': failed, 'n': noData, 'e': errored}
	for calls, want := range map[string]string{
		"": "accepted", "pp ff nn": "accepted", "pfpp": "accepted", "pfff": "accepted",
		"pffp pp": "warning", "fp": "warning", "ee": "warning", "pnnp": "warning", "ep": "warning", "nn nn": "warning",
		"pffp pffp ff": "rejected", "pp peep": "rejected", "feef": "rejected",
	} {
		var targets []Target
		for word := range strings.FieldsSeq(calls) {
			targets = append(targets, Target{call: func(context.Context, Caller) (o outcome) {
				o.result, word = results[word[0]], word[1:]
				return o
			}})
		}
		var u Upgrade
		u.Compare(t.Context(), nil, nil, targets)
		got := "accepted"
		if warning, err := u.Verdict(); err != nil {
			got = "rejected"
		} else if warning != "" {
			got = "warning"
		}
		if got != want {
			t.Errorf("%q: %s, want %s", calls, got, want)
		}
	}
}
