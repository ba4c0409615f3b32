package flags

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/idcolumn"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Paste returns the text of a rule after a paste. Refusals: Invalid.
func Paste(req *donav1.PasteIntoRuleRequest) (*donav1.PasteIntoRuleReply, error) {
	pasted := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(req.Pasted)
	isTable := req.Cells && strings.Contains(strings.TrimSpace(pasted), "\n")
	isPhrase := !req.Cells && !strings.ContainsAny(pasted, "\n\t") && !extendsList(req)
	if isPhrase || !isTable && flagrule.IsSyntax(req.Before, pasted, req.After) {
		return &donav1.PasteIntoRuleReply{Before: req.Before + strings.TrimRight(pasted, "\n"), After: req.After}, nil
	}
	column, err := readPasted(pasted, req.Cells)
	if err != nil {
		return nil, err
	}
	inserted, err := flagrule.InsertValues(req.Before, req.Selected, req.After, column.IDs)
	if err != nil {
		return nil, refusal.New(refusal.Invalid, "%v", err)
	}
	return &donav1.PasteIntoRuleReply{
		Before: inserted.Before, After: inserted.After, Added: uint32(inserted.Added), Warnings: pasteWarnings(column, inserted),
	}, nil
}

// extendsList reports whether one line of text is a list, and the cursor is where a list can go.
// Any other line may complete a word, as typing does.
func extendsList(req *donav1.PasteIntoRuleRequest) bool {
	inQuotes := strings.Count(req.Before, `"`)%2 == 1
	_, err := flagrule.InsertValues(req.Before, req.Selected, req.After, nil)
	return err == nil && !inQuotes && flagrule.ListedValues(req.Pasted) != nil
}

func readPasted(text string, cells bool) (idcolumn.Column, error) {
	source := idcolumn.Text
	if cells {
		source = idcolumn.Cells
	} else if values := flagrule.ListedValues(text); values != nil {
		for i, value := range values { // one quoted cell each, so that they are checked alike
			values[i] = `"` + strings.ReplaceAll(value, `"`, `""`) + `"`
		}
		text = strings.Join(values, "\n")
	}
	column, err := idcolumn.Read(text, source)
	if invalid, ok := errors.AsType[*idcolumn.LineError](err); ok {
		return column, refusal.New(refusal.Invalid, "line %d: %v", invalid.Number, err)
	}
	if err == nil && len(column.IDs) == 0 {
		err = errors.New("has no IDs")
	}
	if err != nil {
		return column, refusal.New(refusal.Invalid, "the pasted text %v", err)
	}
	return column, nil
}

func pasteWarnings(column idcolumn.Column, inserted flagrule.Insertion) (warnings []string) {
	for _, heading := range column.Headings[:min(len(column.Headings), 3)] {
		warnings = append(warnings, fmt.Sprintf("line %d: skipped the column name %s", heading.Number, limits.Quote(heading.Text)))
	}
	if i := slices.IndexFunc(column.IDs, func(id string) bool { return strings.ContainsAny(id, " ,;") }); i >= 0 {
		warnings = append(warnings, "each line is one value, such as "+limits.Quote(column.IDs[i]))
	}
	if n := len(column.IDs) - inserted.Added; n > 0 {
		warnings = append(warnings, fmt.Sprintf("the list already had %d of the pasted values", n))
	}
	for _, value := range inserted.Widened {
		warnings = append(warnings, "replaced all of "+limits.Quote(value)+", of which a part was selected")
	}
	if inserted.AssumedUnit {
		warnings = append(warnings, "the values are user IDs; to match an attribute, write its name in place of "+flagrule.Unit)
	}
	return warnings
}
