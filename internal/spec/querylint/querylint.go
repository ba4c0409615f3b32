// Package querylint finds likely mistakes in the queries of rollout checks, for the host and
// the CLI.
package querylint

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/spec/placeholder"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// RejectsUnknownPlaceholders reports whether an analysis provider has no use for {{name}} in a
// query. Any other provider may have a template language of its own.
func RejectsUnknownPlaceholders(provider string) bool { return QueriesBackend(provider) }

// QueriesBackend reports whether a provider is a built-in one that only queries a metrics backend.
func QueriesBackend(provider string) bool {
	return cmp.Or(provider, "prometheus") == "prometheus" || provider == "http-json"
}

// CheckWarning describes a placeholder that a check passes on unexpanded, or returns "".
func CheckWarning(q *donav1.AnalysisQuery) string { return cmp.Or(QueryWarning(q), URLWarning(q)) }

// QueryWarning is CheckWarning for the query's text.
func QueryWarning(q *donav1.AnalysisQuery) string {
	_, err := placeholder.Expand(q.GetQuery(), placeholder.Values(nil, time.Time{}), nil)
	if err != nil && !RejectsUnknownPlaceholders(q.GetProvider()) {
		return fmt.Sprintf("check %s passes on an %v", q.GetName(), err)
	}
	return ""
}

// URLWarning is CheckWarning for the URL of a webhook.
func URLWarning(q *donav1.AnalysisQuery) string {
	if q.GetProvider() == "webhook" && strings.Contains(q.GetConfig().GetFields()["url"].GetStringValue(), "{{") {
		return fmt.Sprintf("check %s: placeholders in url are not expanded; the request body has the service and its variants", q.GetName())
	}
	return ""
}

// TextSettings are the settings in which the prometheus and http-json providers expand placeholders.
var TextSettings = []string{"numerator", "denominator", "url", "body"}

var (
	periodPlaceholder = regexp.MustCompile(`\{\{\s*(elapsed|from)\w*\s*\}\}`)
	// lateBackend matches the URLs of backends that are at least 30 s behind by default.
	lateBackend = regexp.MustCompile(`:8428\b|:8481/select|datadoghq\.|newrelic\.com|dynatrace\.com|amazonaws\.com|googleapis\.com`)
)

// Text joins the texts of a check that may contain placeholders.
func Text(q *donav1.AnalysisQuery) string {
	text := q.GetQuery()
	for _, key := range TextSettings {
		text += "\n" + q.GetConfig().GetFields()[key].GetStringValue()
	}
	return text
}

// ReadsPeriod reports whether a built-in provider queries a backend for the time since the step began.
func ReadsPeriod(q *donav1.AnalysisQuery) bool {
	return QueriesBackend(q.GetProvider()) && periodPlaceholder.MatchString(Text(q))
}

// lateBackendDelaySeconds covers the 30 s of a late backend, and two scrapes at the usual interval.
const lateBackendDelaySeconds = 60

// DefaultDelaySeconds returns the delay of a check whose author has set none. Any other backend's
// lag depends on a scrape interval that Dodona does not know, and a guess would slow every step.
func DefaultDelaySeconds(q *donav1.AnalysisQuery) uint32 {
	if decidesContinuously(q) && queriesLateBackend(q) {
		return lateBackendDelaySeconds
	}
	return 0
}

func queriesLateBackend(q *donav1.AnalysisQuery) bool {
	return QueriesBackend(q.GetProvider()) && lateBackend.MatchString(q.GetPrometheusUrl()+q.GetConfig().GetFields()["url"].GetStringValue())
}

func decidesContinuously(q *donav1.AnalysisQuery) bool {
	return !q.GetAdvisory() && q.GetWhen() == donav1.AnalysisQuery_WHEN_UNSPECIFIED
}

// DelayWarning returns advice for a deciding check that evidently lacks a delay, or "".
func DelayWarning(q *donav1.AnalysisQuery) string {
	lags := queriesLateBackend(q) || ReadsPeriod(q)
	if q.GetDelaySeconds() > 0 || !decidesContinuously(q) || !lags {
		return ""
	}
	return fmt.Sprintf("check %s has no delay, so a step can pass before its data appears; set delay (--query-delay) to the time that the backend lags", q.GetName())
}

var stablePlaceholder = regexp.MustCompile(`(^|[^\\])\{\{\s*stable\s*\}\}`)

// AfterPromotionWarning returns advice for a check that compares with a variant without traffic, or "".
func AfterPromotionWarning(q *donav1.AnalysisQuery) string {
	if q.GetAfterPromotionSeconds() == 0 || !stablePlaceholder.MatchString(Text(q)) {
		return ""
	}
	return fmt.Sprintf("check %s queries {{stable}}, which has no traffic after the promotion; use after_promotion on a check with a fixed bound", q.GetName())
}
