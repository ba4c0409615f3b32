package rehearsal

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
)

// A corsGrant is what a response allows a page of another origin to do.
type corsGrant struct {
	origin          string
	read            bool
	withCredentials bool
}

// grantOf applies a browser's CORS check for an origin that visitors use. If none is known, any
// origin may be the right one, except a developer's machine.
func grantOf(header http.Header, origin string) corsGrant {
	allowed := strings.Join(header.Values("Access-Control-Allow-Origin"), ", ")
	if origin == "" {
		u, err := url.Parse(allowed)
		isLocal := err == nil && classify.IsLocal(u)
		return corsGrant{origin: allowed, read: allowed != "" && !isLocal}
	}
	return corsGrant{
		origin:          allowed,
		read:            allowed == "*" || allowed == origin,
		withCredentials: allowed == origin && header.Get("Access-Control-Allow-Credentials") == "true",
	}
}

func lostCORS(stable, canary *view) *loss {
	before, after := stable.cors, canary.cors
	switch {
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
