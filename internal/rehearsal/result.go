package rehearsal

import (
	"context"
	"encoding/json"

	"github.com/dodona-project/dodona/internal/comparison"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	// maxListed is how many lines of each kind the evidence has.
	maxListed = 50
	// maxEvidence leaves room below the plugin protocol's limit, in bytes.
	maxEvidence = 62 << 10
)

// A Result is the reply of a rehearsal, with the findings behind it.
type Result struct {
	Reply         *pluginv1.EvaluateReply
	BrowserFailed bool
	LoginProblem  string // why the pages behind the login were not compared

	Differences []Difference
	Accept      []string // covers all Differences
	Working     []string
	Accepted    []string // the part of Working that has an accepted difference
	NotCompared []string // the public ones of the untested pages
	Causes      []string // of all untested pages, such as "3: login required"
	Notes       []string
}

// A Difference is a page that the canary serves worse than stable.
type Difference struct {
	Page, Symptom, Reason string
	Stable, Canary        []byte // JPEG screenshots, if any
}

func (r *run) result(ctx context.Context, reply *pluginv1.EvaluateReply) *Result {
	result := &Result{Reply: reply, BrowserFailed: r.explorer.err != nil, Working: r.working(), Causes: r.causes(), Notes: r.notes}
	result.LoginProblem = r.loginProblem
	for _, p := range r.pagesWhere(r.isUntested) {
		if p.isPublic() {
			result.NotCompared = append(result.NotCompared, r.nameOf(p))
		}
	}
	for _, p := range r.pagesWhere(func(p *page) bool { return p.outcome == works && p.accepted }) {
		result.Accepted = append(result.Accepted, r.nameOf(p))
	}
	differing := r.pagesWhere(isDifferent)
	pictures := 0
	for _, p := range differing {
		d := Difference{Page: r.nameOf(p), Symptom: p.loss.symptom, Reason: r.describe(p)}
		if pictures < r.explorer.Pictures && r.mayPicture(p) {
			d.Stable, d.Canary = r.pictures(ctx, p)
			pictures++
		}
		result.Differences = append(result.Differences, d)
	}
	result.Accept = r.entries(differing)
	reply.Evidence = result.evidence()
	return result
}

// evidence lists paths and findings as JSON, with the first pair of pictures that fits.
func (r *Result) evidence() []byte {
	var reasons []string
	for _, d := range r.Differences {
		reasons = append(reasons, d.Reason)
	}
	lists := map[string][]string{
		"differences": reasons, "notes": r.Notes, "working": r.Working, "not_compared": r.NotCompared, "untested": r.Causes,
	}
	document := map[string]any{}
	if len(r.Accept) > 0 {
		document[acceptKey] = r.Accept[:min(len(r.Accept), comparison.MaxAccepted)]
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
