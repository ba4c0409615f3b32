package judge

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/shape"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Level is the strength of the evidence against a scope.
type Level int

// The levels. Each includes those before it.
const (
	Unsettled    Level = iota + 1 // it has failed lately, so a bake keeps its fallback
	Suspected                     // it looks worse than it was, which causes a warning
	Corroborated                  // for several clients, or for the site's only user, so it may be tested
	Proven                        // the old version is better, which causes a rollback
)

// Finding is a symptom of a page, a route or the service.
type Finding struct {
	Level   Level
	Symptom classify.Symptom
	Name    string    // of the page or route; empty for the service
	Code    string    // of the latest failure
	Began   time.Time // the first of the failures that are counted
	Latest  time.Time
	// Shapes is set if the finding is a change of shape, which comes first. Symptom only selects its rules then.
	Shapes []*donav1.ShapeChange
	// Routes is set for the service, as far as they have logs of their own. The worst comes first.
	Routes []RouteFailures

	Counts       // since the failures began
	Clients      int
	Sampled      bool // the new version has had more such failures than Counts includes
	NeverWorked  bool // on the new version
	WorkedBefore bool // on the old one
	Recovered    bool // it has worked on the new version since the latest failure
	// RefusesCredentials means that some failure was a 4xx response to a request that may have had credentials.
	RefusesCredentials bool
	// SomeCallerCannotTest means that a caller that runs no tests, such as a gRPC client, has reported a
	// failure. NoCallerTests means that such callers have reported all of them.
	SomeCallerCannotTest, NoCallerTests bool

	Redundant bool // another finding describes the same failures
	TestUntil time.Time

	at        scope
	operation string
	redirect  donav1.RedirectKind
	testFrom  time.Time
	byPage    map[uint32]int // the failures
	overdue   time.Time      // until then, another one is expected

	usualLatency   time.Duration
	overall        Counts    // with the old version's outcomes that are no control for a proof
	usedOnOldUntil time.Time // the scope counts as in regular use there
	witnessFailed  time.Time // the latest failure of a client other than the one that failed most

	retriesFail, worksOnOld, failsOnOld, anyReturning bool

	endedOnOld bool // see history.endedOnOld
}

// RouteFailures counts the failures of one route.
type RouteFailures struct {
	Name   string
	Failed int
}

func newFinding(l *log, latest *statev1.LatestFailure) Finding {
	f := Finding{
		Symptom: classify.ParseSymptom(latest.Symptom), Name: l.name(), Code: latest.Code, Latest: time.Unix(latest.ReceivedUnix, 0),
		Shapes: l.Shapes, at: l.scope(), operation: l.Operation, redirect: latest.Redirect,
		RefusesCredentials: latest.Credentials && l.ShapeId == 0,
	}
	if f.Symptom == classify.RedirectLoop && f.redirect == classify.ToLocalhost { // see symptomOf
		f.Symptom = classify.Redirect
	}
	return f
}

func (f Finding) covers(part Finding) bool {
	return f.Symptom == part.Symptom && f.at.contains(part.at)
}

// Difference is the name under which the finding can be accepted.
func (f Finding) Difference() string {
	if f.IsShape() {
		return shape.Difference(f.Shapes[0], f.Name)
	}
	return strings.TrimSuffix(f.Symptom.String()+":"+f.Name, ":")
}

// IsShape reports whether the finding is a change of shape, which may well be intended.
func (f Finding) IsShape() bool { return len(f.Shapes) > 0 }

func (f Finding) symptomName() string {
	name, _, _ := strings.Cut(f.Difference(), ":")
	return name
}

func (f Finding) isAccepted(differences []string) bool {
	if f.IsShape() {
		return shape.IsAccepted(differences, f.Shapes[0], f.Name)
	}
	return classify.Covers(differences, f.Difference())
}

// Subject names what is affected.
func (f Finding) Subject() string {
	if f.operation != "" {
		return f.Name + " (" + f.operation + ")"
	}
	return cmp.Or(strings.TrimSuffix(f.Name, classify.ExactPage("", 0)), "the service")
}

// HasReads reports whether the finding includes GET or HEAD requests.
func (f Finding) HasReads() bool {
	method := classify.Method(f.Name)
	return f.Name == "" || method == "GET" || method == "HEAD"
}

// AsWrites narrows a finding about the service to its worst route with writes, if writes have most of
// its failures. Reads that work cannot prove those. It returns any other finding unchanged.
func (f Finding) AsWrites() Finding {
	var all, writes int
	var worst string
	for _, route := range f.Routes {
		all += route.Failed
		if classify.IsWrite(route.Name) {
			writes, worst = writes+route.Failed, cmp.Or(worst, route.Name)
		}
	}
	if writes > 0 && float64(writes) >= explainedShare*float64(all) {
		f.Name = worst
	}
	return f
}

// IsPrivate reports whether a hash stands for the path.
func (f Finding) IsPrivate() bool { return strings.Contains(f.Name, " /#") }

// Shared reports whether the old version has the fault too. It then also returns the counts that show it.
func (f Finding) Shared(now time.Time) (Counts, bool) {
	return f.overall, f.overall.oldFailsAsOften() || now.Before(f.testFrom)
}

// IsOneClientsRefusal reports whether the finding may be one client's own mistake, or its lost permission.
func (f Finding) IsOneClientsRefusal() bool {
	return f.Level < Corroborated && f.Clients == 1 && isRefusal(f.Symptom)
}

// IsOneStrangers reports whether the only client that fails is not known to have used the old version.
func (f Finding) IsOneStrangers() bool {
	return f.Level < Corroborated && f.Clients == 1 && !f.anyReturning
}

// IsOutage reports whether the whole service has server errors.
func (f Finding) IsOutage() bool {
	return f.Name == "" && f.Symptom == classify.Failure && !f.IsShape()
}

// MayBeLongPoll reports whether a slow page took seconds on the old version too. A long poll waits
// longer when there is less news.
func (f Finding) MayBeLongPoll() bool {
	return f.Symptom == classify.Slow && f.usualLatency >= time.Second
}

// Continues reports whether another failure is expected. A test can move a retry for as long.
func (f Finding) Continues(now time.Time) bool {
	_, shared := f.Shared(now)
	wasShared := f.overall.OldFailed >= f.overall.Failed // the old version's later successes lower its rate
	if f.endedOnOld && (shared || wasShared) {
		return false
	}
	quiet := now.Sub(f.Latest)
	return quiet < testPeriod || now.Before(f.overdue) && quiet < time.Hour
}

// Test returns the test that callers should run now, without its variants, or nil.
func (f Finding) Test(now time.Time, promoted bool) *donav1.RouteTest {
	if f.Redundant || now.Before(f.testFrom) || !now.Before(f.TestUntil) {
		return nil
	}
	return &donav1.RouteTest{
		Route: f.at.route, Query: f.at.query, Symptom: f.symptomName(),
		UntilUnix: f.TestUntil.Unix(), OnlyReturning: promoted && isRefusal(f.Symptom),
		OnlyWithoutCredentials: promoted && isClientStatus(f.Symptom),
	}
}

// Describe returns a sentence such as "POST /notes/* failed (500) for 9 of 9 requests on v2, and 0
// of 5 on v1; users affected: 3".
func (f Finding) Describe(newName, oldName string) string {
	text := fmt.Sprintf("%s %s for %d of %d requests on %s", f.Subject(), classify.Predicate(f.Symptom, f.Code), f.Failed, f.Requests(), newName)
	if f.IsShape() {
		text = fmt.Sprintf("%s: %s; seen in %d responses on %s", f.Subject(), shape.DescribeAll(f.Shapes, newName, oldName), f.Failed, newName)
	}
	if n := f.OldFailed + f.OldWorked + f.OldOther; n > 0 {
		text += fmt.Sprintf(", and %d of %d on %s", f.OldFailed, n, oldName)
	}
	text += fmt.Sprintf("; users affected: %d", f.Clients)
	if f.Other > 0 {
		text += fmt.Sprintf("; other errors on %s: %d", newName, f.Other)
	}
	if f.OldOther > 0 {
		text += fmt.Sprintf("; other errors on %s: %d", oldName, f.OldOther)
	}
	if f.redirect == classify.ToLocalhost {
		text += "; the redirect leads to localhost"
	}
	if strings.Contains(f.Subject(), "#") && f.operation == "" {
		text += "; the hash stands for a query or a rarely used path, which your access log shows just before " + f.Latest.UTC().Format(time.TimeOnly) + " UTC"
	}
	return text
}
