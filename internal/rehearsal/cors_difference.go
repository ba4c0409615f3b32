package rehearsal

import (
	"fmt"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
)

func lostCORS(stable, canary *view) *loss {
	before, after := stable.cors, canary.cors
	switch {
	case !after.isKnown:
	case before.origin != "" && after.origin == "":
		return &loss{comparison.LostCORS, "lacks the header Access-Control-Allow-Origin", "has it"}
	case before.read && !after.read && !allowsOwnSite(canary):
		return &loss{comparison.LostCORS, fmt.Sprintf("allows only the origin %.80q", after.origin), fmt.Sprintf("allows %.80q", before.origin)}
	case before.withCredentials && !after.withCredentials:
		return &loss{comparison.LostCORS, "does not allow credentials from other origins", "does"}
	}
	return nil
}

// allowsOwnSite recognizes a server that repeats the Origin of a site whose name is localhost.
func allowsOwnSite(w *view) bool {
	return classify.IsLocal(w.url) && w.cors.origin == w.url.Scheme+"://"+w.url.Host
}
