package cli

import "testing"

func TestFlagHint(t *testing.T) {
	for message, hint := range map[string]string{
		"analysis[12].skip_steps must be at most 1, got 2": " (see --skip-steps)",
		"canary.stable_variant is empty":                   " (see --stable)",
		"service stable_variant not found":                 "",
	} {
		if got := withFlagHint(message); got != message+hint {
			t.Errorf("got %q, want the suffix %q", got, hint)
		}
	}
}
