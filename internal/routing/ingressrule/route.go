package ingressrule

import (
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// MatchRoute returns the name of the rollout route that covers a request, or "". It matches
// the decoded path as Table.Resolve does. The longest prefix wins, and of two routes with the
// same prefix, the one that names the HTTP method.
func MatchRoute(routes []*donav1.Route, method, path string) string {
	var best *donav1.Route
	path = cleaned(path)
	for _, r := range routes {
		rest, covered := strings.CutPrefix(path, strings.TrimSuffix(r.GetPathPrefix(), "/"))
		if !covered || rest != "" && rest[0] != '/' || r.GetMethod() != "" && r.GetMethod() != method {
			continue
		}
		if longer := len(r.GetPathPrefix()) - len(best.GetPathPrefix()); longer > 0 || longer == 0 && r.GetMethod() != "" {
			best = r
		}
	}
	return best.GetName()
}
