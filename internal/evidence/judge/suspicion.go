package judge

import (
	"math"

	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// A suspicion is Page's CUSUM test. The score is the log-likelihood ratio of the latest outcomes,
// between a broken scope and one that fails as often as it did on the old version.
const (
	// The usual rate is taken to be at least minUsualRate. Above maxUsualRate, the scope was already broken.
	minUsualRate      = 0.02
	maxUsualRate      = 0.8
	maxBackgroundRate = 0.1
	// A broken scope fails this share of the requests that used to work.
	brokenShare        = 0.5
	brokenServiceShare = 0.2 // for the server errors of the whole service

	// warningScore takes three failures in a row, on a page that used to work.
	warningScore = 8
	// cautionScore is added where one more failure is required.
	cautionScore = 3
	// Beyond quietRequests the limit grows, because a busy scope has more chances of bad luck.
	quietRequests = 50
	// A run of successes clears the score if a broken scope has it with less than this probability.
	clearingChance = 0.01

	// A client's failures in a row count once, for up to retrySeconds and maxRetries.
	retrySeconds = 60
	maxRetries   = 8
)

// A scale has the parameters of the test for one scope and symptom.
type scale struct {
	usual, broken float64 // failure rates
	limit         float64
	noRetries     bool // the response looks like a success, so the next request is no retry
}

func (r *Record) scaleOf(at scope, s classify.Symptom) scale {
	row := r.usual.of(at)
	usual := row.rate(s)
	for repaired := range min(s, classify.NotFound+1) { // a fix can turn these into a milder symptom
		usual += row.rate(repaired)
	}
	share := brokenShare
	limit := warningScore + math.Log(max(1, float64(r.own.of(at).requests())/quietRequests))
	if at == (scope{}) || s == classify.Slow { // unrelated mishaps and brief stalls add up there
		limit += cautionScore
	}
	if at == (scope{}) && s == classify.Failure {
		share = brokenServiceShare
	}
	if s == classify.Failure { // a page may have had too few requests to show the service's usual errors
		usual = max(usual, min(r.usual.of(scope{}).rate(s), maxBackgroundRate))
	}
	usual = max(usual, minUsualRate)
	return scale{usual: usual, broken: usual + share*(1-usual), limit: limit}
}

// failure is what one failure adds to the score.
func (s scale) failure() float64 { return math.Log(s.broken / s.usual) }

// success is what one success takes from it.
func (s scale) success() float64 { return math.Log((1 - s.usual) / (1 - s.broken)) }

// A run is the outcomes since the score was last 0.
type run struct {
	start       int // an index into the history
	score, peak float64
}

func (h history) latestRun(s scale) (r run) {
	type retries struct {
		since uint32
		count int
	}
	retrying, successes := map[uint32]retries{}, 0
	for i, e := range h.entries {
		switch {
		case !e.onNew():
		case e.worked(h.symptom):
			delete(retrying, e.person)
			successes += int(e.count)
			r.score -= float64(e.count) * s.success()
			if isRefusal(h.symptom) { // users' mistakes come in clusters
				r.score /= math.Exp2(float64(e.count))
			}
			if r.score <= 0 || math.Pow(1-s.broken, float64(successes)) < clearingChance {
				r = run{}
			}
		case e.symptom == h.symptom:
			own := retrying[e.person]
			if own.count == 0 && h.isCorrectedMistake(i) {
				continue
			}
			if r.peak == 0 {
				r.start = i
			}
			if s.noRetries || own.count%maxRetries == 0 || e.second-own.since >= retrySeconds {
				own = retries{since: e.second}
				r.score = min(r.score+s.failure(), 2*s.limit)
				r.peak = max(r.peak, r.score)
			}
			own.count++
			retrying[e.person], successes = own, 0
		}
	}
	return r
}

// isCorrectedMistake reports whether an entry is a refusal, after which the page worked for its client.
func (h history) isCorrectedMistake(index int) bool {
	if !isRefusal(h.symptom) {
		return false
	}
	refused := h.entries[index]
	for _, e := range h.entries[index+1:] {
		if e.person == refused.person && e.page == refused.page && e.onNew() {
			return e.worked(h.symptom)
		}
	}
	return false
}
