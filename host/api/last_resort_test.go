package api_test

import (
	"strings"
	"testing"
)

func TestApplyTurnsLastResortOff(t *testing.T) {
	g := newGitops(t)
	g.apply("service: web\npolicy: {last_resort: false}")
	if text := g.export(); !strings.Contains(text, "last_resort: false") {
		t.Errorf("exported:\n%s", text)
	}
	g.apply("service: web", withPrune)
	if text := g.export(); strings.Contains(text, "last_resort") {
		t.Errorf("exported after pruning:\n%s", text)
	}
}
