package rules

import (
	"fmt"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
)

// lostCORS finds a response that other sites can no longer read. Without a known origin, the loss is
// a missing header, or one that allows only localhost, as a development configuration does.
func lostCORS(stable, canary *fetch.View) *Loss {
	before, after := stable.CORS, canary.CORS
	switch {
	case !after.IsKnown:
	case before.Origin != "" && after.Origin == "":
		return &Loss{Symptom: comparison.LostCORS, What: "lacks the header Access-Control-Allow-Origin", Stable: "has it"}
	case before.Read && !after.Read && !allowsOwnSite(canary):
		return &Loss{Symptom: comparison.LostCORS, What: fmt.Sprintf("allows only the origin %.80q", after.Origin), Stable: fmt.Sprintf("allows %.80q", before.Origin)}
	case before.WithCredentials && !after.WithCredentials:
		return &Loss{Symptom: comparison.LostCORS, What: "does not allow credentials from other origins", Stable: "does"}
	}
	return nil
}

// allowsOwnSite recognizes a server that repeats the Origin of a site whose name is localhost.
func allowsOwnSite(w *fetch.View) bool {
	return classify.IsLocal(w.URL) && w.CORS.Origin == w.URL.Scheme+"://"+w.URL.Host
}
