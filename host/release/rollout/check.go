package rollout

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// GateName is the name under which status and audit show the built-in gate.
// A query cannot have it.
const GateName = verdict.GateName

// Gate is the built-in check of the canary's error rate.
type Gate struct {
	MaxErrorPercent uint32 // 0..100; a rate equal to it passes
	MinRequests     uint32 // below, nothing is known; 0 reads as 1
	// CountsOnly leaves the rate to a query that tests it better, and asks for
	// MinRequests only: two tests of one rate would roll back when either errs.
	CountsOnly bool

	fraction uint32 // basis points added to MaxErrorPercent
}

// Counts is what clients reported of the canary in the current step.
type Counts struct {
	Requests uint64
	Errors   uint64
}

// Needs is how many more requests the gate waits for; 0 = enough.
func (g Gate) Needs(c Counts) uint64 { return g.limit().Needs(c.Requests) }

// Judge compares the counts with the gate, in integers: no rounding stands
// between a rate and its bound. Below the minimum it says BREACH only when even
// flawless requests up to the minimum could not bring the rate back.
func (g Gate) Judge(c Counts) Check { return Check{}.from(g.limit().Check(c.rate())) }

// Query is one external check of a rollout.
type Query struct {
	Name     string
	Provider string // the analysis plugin
	Max      float64
	HasMax   bool
	Min      float64
	HasMin   bool
	// MaxGiven tells a bound that was asked for from the zero that an absent
	// max_value reads as; only the first can contradict a plugin's verdict.
	MaxGiven bool
	Timeout  time.Duration

	interval     time.Duration
	delay        time.Duration
	initialDelay time.Duration
	failureLimit uint32
	firstStep    int
	when         donav1.AnalysisQuery_When
	advisory     bool
}

// fresh is how long after the start of a measurement the next result is expected. Only the
// result of a check that runs once remains valid for longer.
func (q Query) fresh() time.Duration {
	if q.once() {
		return 5 * time.Second
	}
	return max(5*time.Second, 2*q.Timeout) + q.interval
}

func (q Query) bound() string {
	switch {
	case q.HasMin && q.HasMax:
		return number(q.Min) + " to " + number(q.Max)
	case q.HasMin:
		return "at least " + number(q.Min)
	case q.HasMax:
		return "at most " + number(q.Max)
	case q.Name == comparegate.CheckName, q.Name == rehearse.CheckName, q.Provider == releasetests.Provider:
		return "no worse than stable"
	default:
		return "set by the provider"
	}
}

// Result is what one evaluation of a query brought, tagged with what it was
// asked for. The zero value is "nothing was measured yet".
type Result struct {
	Rollout string    // id
	Step    int       // index
	Began   time.Time // store clock, when it was asked; zero = never
	Wall    time.Time // the same instant on the wall clock, for people
	Took    Measurement

	host     string               // that measured
	final    bool                 // the step may be waiting for it; not stored
	overtime bool                 // the step's time was up; not stored
	settles  time.Time            // the end of the query's delay in this step; not stored
	values   *pluginv1.ValueRange // of all measurements in the step
	summary  []byte               // of the compare gate's evidence: a verdict.Summary as JSON

	// A later run of a check that runs once, if one is in flight.
	runningSince time.Time // wall clock
	runningOn    string    // host
}

// Measurement is a provider's answer after the plugin boundary checked its
// form. What it means is decided here.
type Measurement struct {
	Verdict  Verdict // 0 with HasValue: compare Value with the query's bounds
	Value    float64
	HasValue bool
	Detail   string // one line for people
	Evidence []byte // what was measured, as received; at most 64 KiB

	State      []byte        // handed back at the next evaluation; at most 64 KiB
	RetryAfter time.Duration // not asked again before; below 1 s reads as 1 s

	Plugin  string // who answered, for the audit entry: name,
	Version string // version
	Digest  string // and hash of the binary; may be empty

	Differences []string // that a breach names, for dona rollout accept

	failed       bool // the plugin or its backend failed
	privateState bool // State must not be stored
}

// Check is one check as judged at one tick.
type Check struct {
	Name     string
	Provider string
	Verdict  Verdict
	Value    float64
	HasValue bool
	Bound    string
	Detail   string    // one line: why this verdict. For MISSING it begins with the reason
	Began    time.Time // store clock; zero for the gate and when nothing was measured
	Result   Result    // what it was judged by; zero for the gate

	cause    donav1.AnalysisResult_Cause // the fact that Detail describes; 0 = CAUSE_OTHER
	effects  verdict.Effects
	delayed  bool // within its initial delay
	advisory bool // recorded, but without effect

	runningSince time.Time // wall clock; zero unless a check that runs once is in flight
}

// with returns the check with another verdict, and no particular cause.
func (c Check) with(verdict Verdict, format string, args ...any) Check {
	c.Verdict, c.Detail, c.cause = verdict, fmt.Sprintf(format, args...), 0
	return c
}

// because returns the check with the cause that its detail describes.
func (c Check) because(cause donav1.AnalysisResult_Cause) Check {
	c.cause = cause
	return c
}

// proto is the check as the record and status carry it.
func (c Check) proto() *donav1.AnalysisResult {
	r := &donav1.AnalysisResult{Name: c.Name, Verdict: c.Verdict.proto(), Value: c.Value, Detail: c.Detail, Provider: c.Provider, Bound: c.Bound, HasValue: c.HasValue}
	r.Advisory, r.RunningSinceUnix = c.advisory, units.ToMS(c.runningSince)/1000
	r.Cause = cmp.Or(c.cause, donav1.AnalysisResult_CAUSE_OTHER)
	if c.effects.NoLimit && c.Verdict == Pass {
		r.Cause = donav1.AnalysisResult_CAUSE_NO_LIMIT
	}
	if !c.Began.IsZero() {
		r.CheckedUnix, r.HostId = c.Result.Wall.Unix(), c.Result.host
		if len(c.Result.Took.Evidence) > 0 {
			digest := sha256.Sum256(c.Result.Took.Evidence)
			r.EvidenceDigest = digest[:]
		}
	}
	return r
}

// stale reports whether a result is too old to count. A MISSING one never is, so that an error
// remains the reason while the query backs off.
func (q Query) stale(r Result, now time.Time) bool {
	return now.Sub(r.Began) > q.fresh() && r.Took.Verdict != Missing && !q.once()
}

// judge turns the newest result of a query into a check. Only an answer that
// was asked for in this step and not long ago counts.
func (q Query) judge(r Result, rollout string, step int, now time.Time) Check {
	c := Check{Name: q.Name, Provider: q.Provider, Verdict: Missing, Bound: q.bound(), Result: r, advisory: q.advisory}
	switch {
	case r.Began.IsZero():
		c.Detail, c.effects.Pending = "not measured yet", true
		return c.because(donav1.AnalysisResult_CAUSE_NOT_MEASURED)
	case r.Rollout != rollout || r.Step != step && q.when != beforeTraffic:
		c.Result = Result{}
		c.Detail, c.effects.Pending = "stale: measured in another step", true
		return c.because(donav1.AnalysisResult_CAUSE_EARLIER_STEP)
	}
	c.Began = r.Began
	if q.stale(r, now) {
		c.Detail = fmt.Sprintf("stale: measured %s ago, valid for %s", now.Sub(r.Began).Round(time.Second), q.fresh())
		return c.because(donav1.AnalysisResult_CAUSE_EXPIRED)
	}
	c.Verdict, c.Detail = q.compare(r.Took)
	c.effects.NoData = c.Verdict == Missing && !q.advisory
	if v := r.Took.Value; r.Took.HasValue && !math.IsNaN(v) && !math.IsInf(v, 0) {
		c.Value, c.HasValue = v, true
		bounded := (q.HasMin || q.HasMax) && q.Provider != verdict.SequentialProvider
		if c.Verdict != Missing && bounded && !slices.Contains(strings.Fields(c.Detail), number(v)) {
			c.Detail += "; value " + number(v)
		}
	}
	noPages := q.Name == rehearse.CheckName && c.HasValue && c.Value == 0
	if noPages && c.Verdict == Pass {
		return c.because(donav1.AnalysisResult_CAUSE_NOTHING_COMPARED)
	}
	return c
}

// compare gives the verdict of one answer.
func (q Query) compare(m Measurement) (Verdict, string) {
	told := func(s string) string {
		if m.Detail == "" {
			return s
		}
		return m.Detail
	}
	switch m.Verdict {
	case Breach:
		return Breach, told("the provider reported a breach")
	case Pass:
		// A pass whose own value says otherwise is no pass.
		if m.HasValue && (math.IsNaN(m.Value) || math.IsInf(m.Value, 0)) {
			return Missing, "nan: a pass with the value " + number(m.Value)
		}
		if m.HasValue && (q.HasMin || q.MaxGiven) {
			if ok, why := q.within(m.Value); !ok {
				return Missing, "contradictory: a pass with a value out of bounds, " + why
			}
		}
		return Pass, told("the provider reported a pass")
	case Missing:
		return Missing, told("the provider returned no result")
	}
	switch {
	case !m.HasValue:
		return Missing, told("no value")
	case math.IsNaN(m.Value) || math.IsInf(m.Value, -1):
		return Missing, "nan: the value is " + number(m.Value)
	case math.IsInf(m.Value, 1) && !q.HasMax:
		return Missing, "nan: the value is +Inf and there is no upper bound"
	case !q.HasMax && !q.HasMin:
		return Missing, "no bound: the provider returned a value without a verdict"
	}
	ok, why := q.within(m.Value)
	if !ok {
		return Breach, why
	}
	return Pass, why
}

func (q Query) within(v float64) (bool, string) {
	switch {
	case q.HasMax && v > q.Max:
		return false, number(v) + " is above " + number(q.Max)
	case q.HasMin && v < q.Min:
		return false, number(v) + " is below " + number(q.Min)
	}
	return true, number(v) + " is within bounds: " + q.bound()
}

func number(v float64) string { return strconv.FormatFloat(v, 'g', -1, 64) }
