package flagrule

import (
	"strings"
	"testing"
)

func TestConditionsDoNotAskForAResult(t *testing.T) {
	for _, text := range []string{"u1,u2", "u1 u2"} {
		if _, err := ParseConditions(text); err == nil || strings.Contains(err.Error(), arrow) {
			t.Errorf("%s: got %v, want an error without an arrow", text, err)
		}
	}
}
