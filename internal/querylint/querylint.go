// Package querylint finds likely mistakes in the placeholders of rollout checks, for the host and
// the CLI. It is separate from inputlint, because the SDK must not import package backend.
package querylint

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/shared/backend"
)

// RejectsUnknownPlaceholders reports whether an analysis provider has no use for {{name}} in a
// query. Any other provider may have a template language of its own.
func RejectsUnknownPlaceholders(provider string) bool {
	return cmp.Or(provider, "prometheus") == "prometheus" || provider == "http-json"
}

// CheckWarning describes a placeholder that a check passes on unexpanded, or returns "".
func CheckWarning(q *donav1.AnalysisQuery) string {
	_, err := backend.Expand(q.GetQuery(), backend.Placeholders(nil, time.Time{}), nil)
	switch {
	case err != nil && !RejectsUnknownPlaceholders(q.GetProvider()):
		return fmt.Sprintf("check %s passes on an %v", q.GetName(), err)
	case q.GetProvider() == "webhook" && strings.Contains(q.GetConfig().GetFields()["url"].GetStringValue(), "{{"):
		return fmt.Sprintf("check %s: placeholders in url are not expanded; the request body has the service and its variants", q.GetName())
	}
	return ""
}
