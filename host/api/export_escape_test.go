package api_test

import (
	"strings"
	"testing"
	"unicode"
)

func TestExportEscapesInvisibleCharacters(t *testing.T) {
	g := newGitops(t)
	const hidden = `a\u202eb\u2066c\u200bd\u00ade\u3164f\U000e0041g\u2003`
	g.apply(strings.ReplaceAll(`service: web
flags:
  text: {type: string, default: "HIDDEN", match: ['name in "HIDDEN" -> visible']}
  data: {type: json, default: {"HIDDEN": ["HIDDEN"]}}
`, "HIDDEN", hidden))
	export := g.export()
	if strings.ContainsFunc(export, func(r rune) bool { return r > unicode.MaxASCII }) || strings.Count(strings.ToLower(export), `\u202e`) < 4 {
		t.Errorf("the export is not escaped: %+q", export)
	}
	g.expectUnchanged(export)
}
