package report

import (
	"encoding/json"

	"github.com/dodona-project/dodona/internal/evidence/comparison"
)

const (
	// maxListed is how many lines of each kind the evidence has.
	maxListed = 50
	// maxEvidence leaves room below the plugin protocol's limit, in bytes.
	maxEvidence = 62 << 10
)

// acceptKey is the list in the evidence that AcceptEntries reads.
const acceptKey = "accept"

// AcceptEntries returns the entries of an accept list that cover everything in a breach's evidence.
func AcceptEntries(evidence []byte) (entries []string) {
	var lists map[string]json.RawMessage
	if json.Unmarshal(evidence, &lists) != nil || json.Unmarshal(lists[acceptKey], &entries) != nil {
		return nil
	}
	return entries
}

const lostContentKey = "lost_content"

// HasLostContent returns Result.LostContent from a breach's evidence.
func HasLostContent(evidence []byte) (lost bool) {
	var fields map[string]json.RawMessage
	return json.Unmarshal(evidence, &fields) == nil && json.Unmarshal(fields[lostContentKey], &lost) == nil && lost
}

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
		document[acceptKey] = r.Accept[:min(len(r.Accept), comparison.MaxAccepted)]
	}
	if r.LostContent {
		document[lostContentKey] = true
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
