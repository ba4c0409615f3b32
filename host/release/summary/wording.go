package summary

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/text/line"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// MaxWords limits a summary, without its commands, details and quotes of tests.
	MaxWords    = 64
	maxEvidence = 3
	maxBytes    = 400 // of each string

	maxHeadlineWords = 22
	maxLabelWords    = 6
	// minQuotedWords is how much of the first evidence remains in any case.
	minQuotedWords = 12
)

// Words counts the words that a person has to read.
func Words(s *donav1.ReleaseSummary) int {
	texts := []string{s.GetHeadline(), s.GetNow()}
	for _, e := range s.GetEvidence() {
		texts = append(texts, e.Label, e.Text, e.OldText)
	}
	for _, a := range s.GetActions() {
		texts = append(texts, a.Label)
	}
	return len(strings.Fields(strings.Join(texts, " ")))
}

// fit completes a summary with its sentences about the present, and makes each string one printable line.
// If it is too long, further evidence is cut first, then the first evidence, and then the last sentences.
// The report has whatever is cut.
func fit(s *donav1.ReleaseSummary, now []string) *donav1.ReleaseSummary {
	printable := func(text string, words int) string { return firstWords(line.Of(text, maxBytes), words) }
	s.Headline, s.Now = printable(s.Headline, maxHeadlineWords), printable(sentences(now), MaxWords)
	s.Evidence = s.Evidence[:min(len(s.Evidence), maxEvidence)]
	for i, e := range s.Evidence {
		s.Evidence[i] = &evidence{Label: printable(e.Label, maxLabelWords), Text: printable(e.Text, MaxWords), OldText: printable(e.OldText, MaxWords)}
	}
	for Words(s) > MaxWords && len(s.Evidence) > 1 {
		s.Evidence = s.Evidence[:len(s.Evidence)-1]
	}
	if excess := Words(s) - MaxWords; excess > 0 && len(s.Evidence) > 0 {
		first := s.Evidence[0]
		first.Text = firstWords(first.Text, max(minQuotedWords, len(strings.Fields(first.Text))-excess))
	}
	for Words(s) > MaxWords && len(now) > 0 {
		now = now[:len(now)-1]
		s.Now = printable(sentences(now), MaxWords)
	}
	return s
}

// firstWords shortens a text, at the end of a clause if that keeps at least half of the words.
func firstWords(text string, n int) string {
	words := strings.Fields(text)
	if len(words) <= n {
		return text
	}
	for i := n - 1; i >= n/2; i-- {
		if strings.HasSuffix(words[i], ";") {
			return strings.TrimSuffix(strings.Join(words[:i+1], " "), ";")
		}
	}
	return strings.Join(words[:n], " ") + "…"
}

func sentences(parts []string) string {
	parts = slices.DeleteFunc(slices.Clone(parts), func(part string) bool { return part == "" })
	if len(parts) == 0 {
		return ""
	}
	return strings.Join(parts, ". ") + "."
}

// withoutAdvice removes the clauses of a reason that the actions replace.
func withoutAdvice(reason string) string {
	clauses := strings.Split(reason, "; ")
	rest := slices.DeleteFunc(clauses[1:], func(clause string) bool {
		return strings.Contains(clause, "run: dona rollout ") || strings.HasPrefix(clause, "reported by ")
	})
	return strings.Join(append(clauses[:1:1], rest...), "; ")
}

func firstClause(text string) string {
	clause, _, _ := strings.Cut(text, "; ")
	return clause
}

func count[N int | uint32 | uint64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

func times(n uint32) string {
	if n == 1 {
		return "once"
	}
	return count(n, "time")
}

// andOthers continues the name of the first of n things.
func andOthers(n int, noun string) string {
	if n < 2 {
		return ""
	}
	return " and " + count(n-1, "other "+noun)
}

func duration(d time.Duration) string {
	seconds := int(d.Round(time.Second).Seconds())
	switch {
	case seconds < 60:
		return fmt.Sprintf("%d s", seconds)
	case seconds >= 3600:
		return fmt.Sprintf("%d h %d min", seconds/3600, seconds%3600/60)
	case seconds%60 == 0:
		return fmt.Sprintf("%d min", seconds/60)
	}
	return fmt.Sprintf("%d min %d s", seconds/60, seconds%60)
}

func clock(unix int64) string { return time.Unix(unix, 0).UTC().Format("15:04 UTC") }

// A verb says what a route with a symptom does, and what it did.
type verb struct{ present, past string }

var verbs = map[string]verb{
	classify.Failure.String():      {"fails", "failed"},
	classify.NotFound.String():     {"is not found", "was not found"},
	classify.ClientError.String():  {"is rejected", "was rejected"},
	classify.Denied.String():       {"is denied", "was denied"},
	classify.RedirectLoop.String(): {"redirects to itself", "redirected to itself"},
	classify.Redirect.String():     {"redirects", "redirected"},
	classify.Empty.String():        {"returns an empty response", "returned an empty response"},
	classify.GraphQLError.String(): {"returns GraphQL errors", "returned GraphQL errors"},
	classify.Slow.String():         {"is slow", "was slow"},
	classify.ChangedField:          {"returns changed JSON fields", "returned changed JSON fields"},
	comparison.LostMediaType:       {"returns another content type", "returned another content type"},
	comparison.LostAsset:           {"has a broken asset", "had a broken asset"},
	comparison.LostCORS:            {"lacks its CORS headers", "lacked its CORS headers"},
	comparison.NewException:        {"throws a JavaScript error", "threw a JavaScript error"},
	comparison.Exposed:             {"works without credentials", "worked without credentials"},
}

// verbOf has a general verb for a symptom that only a newer host knows.
func verbOf(symptom string) verb {
	return cmp.Or(verbs[symptom], verb{"responds differently", "responded differently"})
}

// checkNamed quotes the name, which could otherwise be read as part of the sentence.
func checkNamed(name string) string { return `the check "` + name + `"` }

// ofRequests returns a symptom's verb for several requests.
func ofRequests(predicate string) string {
	first, rest, _ := strings.Cut(predicate, " ")
	switch first {
	case "is":
		first = "are"
	case "has":
		first = "have"
	case "was":
		first = "were"
	default:
		first = strings.TrimSuffix(first, "s")
	}
	return strings.TrimSpace(first + " " + strings.Replace(rest, "itself", "themselves", 1))
}

// clause says that a route has a symptom, as in "POST /notes fails". Without a route, it is about the
// service's requests.
func clause(route, predicate string) string {
	if route == "" {
		return "requests " + ofRequests(predicate)
	}
	return route + " " + predicate
}

// splitDifference returns the parts of a name such as "failure:POST /notes".
func splitDifference(name string) (symptom, route string) {
	symptom, rest, _ := strings.Cut(name, ":")
	route, _ = classify.SplitField(rest)
	return symptom, route
}
