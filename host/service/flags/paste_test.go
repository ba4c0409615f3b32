package flags

import (
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// pasteAt pastes at the | of a rule, or over the text between two of them. It returns the rule
// with its cursor and the warnings, or the error.
func pasteAt(rule, pasted string, cells bool) string {
	parts := strings.Split(rule, "|")
	req := &donav1.PasteIntoRuleRequest{Before: parts[0], After: parts[len(parts)-1], Pasted: pasted, Cells: cells}
	if len(parts) == 3 {
		req.Selected = parts[1]
	}
	reply, err := Paste(req)
	if err != nil {
		return "error: " + err.Error()
	}
	return strings.Join(append([]string{reply.Before + "|" + reply.After}, reply.Warnings...), " # ")
}

func TestPasteFindsTheList(t *testing.T) {
	const assumed = " # the values are user IDs; to match an attribute, write its name in place of @unit"
	for rule, want := range map[string]string{
		"@unit in u1,u2|":                  "@unit in u1,u2,a,b|",
		"@unit in u1,u2,|":                 "@unit in u1,u2,a,b|",
		"@unit in|":                        "@unit in a,b|",
		"@unit in |-> true":                "@unit in a,b| -> true",
		"@unit in |u1 -> true":             "@unit in a,b|,u1 -> true",
		"@un|it not_in u1":                 "@unit not_in a,b|,u1",
		`city in "New| York",Rome`:         `city in "New York",a,b|,Rome`,
		"city in New| York":                "city in New York,a,b|",
		"x in| and y = 1":                  "x in a,b| and y = 1",
		"x in AD,AND| and y = 1":           "x in AD,AND,a,b| and y = 1",
		"x = 1 and y in 2| -> true":        "x = 1 and y in 2,a,b| -> true",
		"x in u1,|u2,u3|,u4":               "x in u1,a,b|,u4",
		"x in u1|,|u2":                     "x in u1,a,b|,u2",
		"x in user-|12|,u2":                `x in a,b|,u2 # replaced all of "user-12", of which a part was selected`,
		"x in a|":                          "x in a,b| # the list already had 1 of the pasted values",
		"email |":                          "email in a,b|",
		"|":                                "@unit in a,b|" + assumed,
		"|x in u1 -> true|":                "@unit in a,b|" + assumed,
		"|x in u1| -> true":                "@unit in a,b| -> true" + assumed,
		"x = 1 and |":                      "x = 1 and @unit in a,b|" + assumed,
		"x in u1 -> blue|":                 "error: the cursor is in the rule's result",
		"x in u|1 -> tr|ue":                "error: the selection has more than values",
		"x |not_in u1|":                    "error: the selection has more than values",
		"segment(staff)|":                  "error: this condition has no list",
		"u1,u2|":                           "error: this condition has no list",
		"x exists|":                        "error: the operator exists has no values",
		`x in "u1|`:                        "error: a value has no closing quotation mark",
		`x in "a -> b and c",u|1 -> false`: `x in "a -> b and c",u1,a,b| -> false`,
	} {
		got := pasteAt(rule, "a\r\nb\r\n", false)
		if got != want && !(strings.HasPrefix(want, "error") && strings.HasPrefix(got, want)) {
			t.Errorf("%s: got %s, want %s", rule, got, want)
		}
	}
}

func TestPasteReadsWhatPeopleCopy(t *testing.T) {
	for _, c := range []struct {
		pasted string
		cells  bool
		want   string
	}{
		{"User ID\r\n007\r\n\r\n007\r\nzoë\t\r\n", true, `x in u,007,zoë| # line 1: skipped the column name "User ID"`},
		{"Lee, Kim\nMade in Italy\n", true, `x in u,"Lee, Kim","Made in Italy"| # each line is one value`},
		{"\"a,b\"\n\"say \"\"x\"\"\"", false, `x in u,"a,b","say \"x\""|`},
		{"CH\nIN\nDE", false, "x in u,CH,IN,DE|"},
		{"Albania\nTrinidad and Tobago", false, `x in u,Albania,"Trinidad and Tobago"|`},
		{"a\r\n", false, "x in u,a|"},
		{"a, b", false, "x in u,a,b|"},
		{"1", false, "x in u1|"},
		{"a,b,\nc,d\n", false, "x in u,a,b,c,d|"},
		{" and y = 1\nand z = 2\n", false, "x in u and y = 1\nand z = 2|"},
		{"1\n1.2E+11\n", true, `error: line 2: "1.2E+11" is a number that a spreadsheet has rounded`},
		{"1,1.2E+11\n", false, "error: line 2"},
		{"1,kim\n2,lee", false, `error: line 1: "1,kim" has several columns`},
		{"1\tkim\n2\tlee", true, "error: line 1"},
		{"id\n\n", true, "error: the pasted text has no IDs"},
	} {
		if got := pasteAt("x in u|", c.pasted, c.cells); !strings.HasPrefix(got, c.want) {
			t.Errorf("%q: got %s, want %s", c.pasted, got, c.want)
		}
	}
	if got := pasteAt("a = b -> |", "[\n1\n]", false); got != "a = b -> [\n1\n]|" {
		t.Errorf("a JSON result became %s", got)
	}
}

func TestPasteAtEveryPositionKeepsEveryValue(t *testing.T) {
	const rule = `@unit in u1, "u,2" ,Kim Lee,zoë and id in 7 -> true`
	for i := range rule {
		reply, err := Paste(&donav1.PasteIntoRuleRequest{Before: rule[:i], After: rule[i:], Pasted: "a\nb"})
		if inResult := i > strings.Index(rule, "->"); inResult != (err != nil) {
			t.Errorf("after %q: %v", rule[:i], err)
		}
		if err != nil {
			continue
		}
		parsed, err := flagrule.Parse(reply.Before + reply.After)
		if err != nil {
			t.Fatalf("after %q: %v", rule[:i], err)
		}
		values := slices.Sorted(slices.Values(slices.Concat(parsed.Conditions[0].Values, parsed.Conditions[1].Values)))
		if want := []string{"7", "Kim Lee", "a", "b", "u,2", "u1", "zoë"}; !slices.Equal(values, want) || parsed.Variant != "true" {
			t.Errorf("after %q: got %s", rule[:i], reply.Before+reply.After)
		}
	}
}
