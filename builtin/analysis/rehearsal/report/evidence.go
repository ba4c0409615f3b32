package report

import (
	"encoding/json"

	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
)

const (
	// maxListed is how many lines of each kind the evidence has.
	maxListed = 50
	// maxEvidence leaves room below the plugin protocol's limit, in bytes.
	maxEvidence = 62 << 10
)

// Evidence lists paths and findings as JSON, with the first pair of pictures that fits.
func (r *Result) Evidence() []byte {
	var reasons []string
	for _, d := range r.Differences {
		reasons = append(reasons, d.Reason)
	}
	lists := map[string][]string{
		"differences": reasons, "notes": r.Notes, "working": r.Working, "not_compared": r.NotCompared, "untested": r.Causes,
	}
	lists["coverage"] = []string{r.Coverage.String() + " were compared"}
	for _, gap := range r.Coverage.Skipped {
		lists["coverage"] = append(lists["coverage"], gap.String())
	}
	for _, removal := range r.Removed {
		lists["removed"] = append(lists["removed"], removal.Page+" "+removal.Reason)
	}
	document := map[string]any{}
	if len(r.Accept) > 0 {
		document[rehearse.AcceptKey] = r.Accept[:min(len(r.Accept), comparegate.MaxAccepted)]
	}
	if r.LostContent {
		document[rehearse.LostContentKey] = true
	}
	var text []byte
	for limit := maxListed; limit > 0; limit /= 2 { // escaping can make a page's text six times as long
		for key, lines := range lists {
			document[key] = append([]string{}, lines[:min(len(lines), limit)]...)
		}
		if text = encode(document); len(text) <= maxEvidence {
			break
		}
	}
	for _, d := range r.Differences {
		if d.Stable == nil {
			continue
		}
		document["pictures"] = map[string]any{"page": d.Page, "stable": d.Stable, "canary": d.Canary}
		if withPictures := encode(document); len(withPictures) <= maxEvidence {
			return withPictures
		}
	}
	return text
}

func encode(document map[string]any) []byte {
	text, _ := json.MarshalIndent(document, "", " ") // strings and bytes are always valid
	return append(text, '\n')
}
