package verdictsim

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/release/summary"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/spec/explore"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// releaseResult is what an operator and the clients saw of a generated release.
type releaseResult struct {
	rolledBack    bool
	returned      bool           // and the traffic then went back to the new version
	otherCause    bool           // a faulty release was rolled back, but not for its fault
	promotedAfter time.Duration  // 0 = never
	warning       string         // the first alarm, or the reason of the first hold; see mayDescribeFault
	reason        string         // of the last state
	canary        *donav1.Cohort // as the gate counted it during the steps
	failed        int            // responses with the fault that reached a client
	oldPages      int            // reads that the old version served after the promotion
	notified      notifications
	mostWords     int // of any summary

	// These are times since the release began, and 0 if it never happened.
	baselineStop  time.Duration // see applyBaseline
	rollbackAfter time.Duration
	warnedSince   time.Duration // the summary has been a warning or worse from then on
	// promotedFailing means that the fault gave several users server errors in the minute before the promotion.
	promotedFailing bool
}

// notifiedOfTrouble leaves out the promotion.
func (r releaseResult) notifiedOfTrouble() notifications {
	return r.notified.where(notification.isTrouble)
}

func (r releaseResult) stuck() bool { return !r.rolledBack && r.promotedAfter == 0 }

func (r releaseResult) String() string {
	return fmt.Sprintf("rolled_back=%t returned=%t other_cause=%t promoted_after=%s failed=%d old_pages=%d baseline=%s rollback=%s warned_since=%s promoted_failing=%t warning=%q reason=%q words=%d notified=%q",
		r.rolledBack, r.returned, r.otherCause, r.promotedAfter, r.failed, r.oldPages, r.baselineStop, r.rollbackAfter, r.warnedSince, r.promotedFailing,
		r.warning, r.reason, r.mostWords, r.notified)
}

// asNewSite applies the rollout settings that dona setup gives a new site.
func asNewSite(r *donav1.StartRolloutRequest) {
	r.Auto = true
	r.Explore = explore.Sitemap
	r.Inspect = new(!*withoutInspect)
	r.BakeSeconds = new(uint32((24 * time.Hour).Seconds()))
}

// run follows a release until it is rolled back, the old version stops, or the time is up.
func (p releasePlan) run(t *testing.T) releaseResult {
	var site *generatedSite
	var clients sync.WaitGroup
	var stopClients context.CancelFunc
	c := scenario{trace: publicPages, rehearse: true, settings: asNewSite, seed: p.seed, proxyCount: p.proxies, before: p.history}
	c.notSticky = p.withoutUnits
	c.history = func(s *simulation) {
		site = newGeneratedSite(p, s, s.started)
		s.release.respond = site.respond
		ctx, cancel := context.WithCancel(s.t.Context())
		stopClients = cancel
		clients.Go(func() { site.runClients(ctx) })
		time.Sleep(p.history)
	}
	c.run(t, func(_ *testing.T, s *simulation) {
		defer clients.Wait()
		defer stopClients()
		for second := range (p.absence + p.observation) / time.Second {
			time.Sleep(time.Second)
			if second%10 == 0 {
				site.noteSummary(s.summary())
			}
			if (second+1)%60 == 0 {
				site.applyBaseline()
			}
			if site.observe() || second%30 == 0 && s.standbyStops() {
				break
			}
		}
		site.applyBaseline()
		detail := s.detail()
		site.result.reason, site.result.canary = detail.Status.Reason, detail.Comparison.GetAll().GetCanary()
		site.result.otherCause = site.result.rolledBack && !p.healthy() && !site.mayDescribeFault(detail.Status.Reason)
		if site.result.rolledBack && site.isMigrated() {
			site.awaitReturn()
		}
		site.result.mostWords = max(site.result.mostWords, summary.Words(s.summary()))
		site.awaitLastNotification()
	})
	return site.final
}

func (g *generatedSite) noteSummary(s *donav1.ReleaseSummary) {
	g.mu.Lock()
	defer g.mu.Unlock()
	r := &g.result
	r.mostWords = max(r.mostWords, summary.Words(s))
	switch {
	case s.GetLevel() < donav1.ReleaseSummary_LEVEL_WARNING:
		r.warnedSince = 0
	case r.warnedSince == 0:
		r.warnedSince = time.Since(g.released)
	}
}

// awaitReturn follows a rollback to a version that no longer suits the data.
func (g *generatedSite) awaitReturn() {
	returned := func() bool { return g.sim.count(rollout.Rollback) > 1 }
	for end := time.Now().Add(g.plan.observation); time.Now().Before(end) && !returned(); {
		time.Sleep(time.Second)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.result.returned = returned()
}

// awaitLastNotification gives an alarm the time to be announced or resolved. What happens meanwhile
// does not count otherwise.
func (g *generatedSite) awaitLastNotification() {
	g.mu.Lock()
	result := g.result
	g.mu.Unlock()
	if result.warning != "" || result.rolledBack {
		time.Sleep(100 * time.Second)
	}
	result.notified = g.sim.notifications()
	g.final = result
}

// observe records the state of the release, and reports whether it was rolled back.
func (g *generatedSite) observe() bool {
	s, r := g.sim, &g.result
	warnings := s.alarmTexts()
	if s.latest().Event == rollout.Held {
		warnings = append(warnings, "held: "+s.detail().Status.Reason)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, warning := range warnings {
		if g.plan.healthy() || g.mayDescribeFault(warning) {
			r.warning = cmp.Or(r.warning, warning)
		}
	}
	if g.promoted.IsZero() && s.count(rollout.Promote) > 0 {
		g.promoted = time.Now()
		r.promotedAfter, r.promotedFailing = time.Since(g.released), g.failingUsers() > 1
	}
	r.rolledBack = s.count(rollout.Rollback) > 0
	if r.rolledBack {
		r.rollbackAfter = time.Since(g.released)
	}
	return r.rolledBack
}

var routePattern = regexp.MustCompile(`(GET|POST) /[^\s,;]*`)

// mayDescribeFault keeps a false alarm from counting as a detection. It is false before the fault
// has occurred, and for a message that names only other routes.
func (g *generatedSite) mayDescribeFault(message string) bool {
	if !g.faultOccurred.Load() || strings.Contains(message, "a test is running") {
		return false
	}
	broken := g.plan.fault.action
	path, _, _ := strings.Cut(strings.Replace(broken.path, "ID", "1", 1), "?")
	hash := classify.Hash(classify.Route(broken.method, path))
	named := routePattern.FindAllString(message, -1)
	namesIt := slices.ContainsFunc(named, func(route string) bool { return classify.RouteHash(route) == hash })
	anyRoute := broken == everyAction || g.plan.ownPaths || g.plan.fault.symptom == crashes
	return namesIt || len(named) == 0 || anyRoute
}

func TestOnlyMessagesAboutTheFaultCount(t *testing.T) {
	g := &generatedSite{plan: releasePlan{fault: fault{action: saveNote}}}
	if g.mayDescribeFault("v2 is failing requests") {
		t.Error("a message from before the fault counts")
	}
	g.faultOccurred.Store(true)
	for message, want := range map[string]bool{
		"v2 is failing requests":                             true,
		"most affected route: POST /notes/*; see the report": true,
		"POST /#14353552 keeps failing on v2":                true,
		"GET /notes/* failed (500)":                          false,
		"POST /#40accd60 keeps failing on v2":                false,
	} {
		if got := g.mayDescribeFault(message); got != want {
			t.Errorf("%q: got %t", message, got)
		}
	}
}

func TestGeneratorCoversEveryKindOfRelease(t *testing.T) {
	var plans []releasePlan
	for seed := range uint64(300) {
		p := generateRelease(seed)
		if again := generateRelease(seed); again.String() != p.String() {
			t.Fatalf("seed %d gives both %s and %s", seed, p, again)
		}
		plans = append(plans, p)
	}
	for _, group := range slices.Concat(healthyGroups(), faultyGroups()) {
		if !slices.ContainsFunc(plans, group.contains) {
			t.Errorf("no release is in the group %q", group.name)
		}
	}
	for s := range classify.None {
		if symptoms[s.String()] == nil {
			t.Errorf("no fault has the symptom %s", s)
		}
	}
}

func busySite() releasePlan {
	return releasePlan{seed: 1, users: 20, pause: 20 * time.Second, visitors: true, callers: 1, proxies: 2, history: 2 * time.Minute, observation: 30 * time.Minute}
}

func TestUneventfulGeneratedReleaseCountsNoHarm(t *testing.T) {
	r := busySite().run(t)
	harmless := r.failed == 0 && r.oldPages == 0 && r.warning == ""
	if r.rolledBack || r.stuck() || !harmless {
		t.Error(r)
	}
}

// A fault that the gate saw as another symptom, or not at all, would falsify the figures.
func TestGeneratedFaultsHaveTheirSymptoms(t *testing.T) {
	for _, symptom := range slices.Sorted(maps.Keys(symptoms)) {
		t.Run(symptom, func(t *testing.T) {
			p := busySite()
			p.fault = fault{symptom: symptom, action: everyAction, share: 1}
			p.pause, p.history, p.observation = 3*time.Second, 10*time.Second, 100*time.Second
			r := p.run(t)
			counted := slices.ContainsFunc(r.canary.GetSymptoms(), func(c *donav1.SymptomCount) bool { return c.Symptom == symptom })
			if !counted || r.failed == 0 {
				t.Errorf("the gate counted %v: %s", r.canary.GetSymptoms(), r)
			}
		})
	}
}

func TestLateGeneratedFaultIsFollowedThroughTheBake(t *testing.T) {
	p := busySite()
	p.fault = fault{symptom: "failure", action: everyAction, share: 1, delay: time.Minute}
	if r := p.run(t); !r.rolledBack || r.promotedAfter == 0 || r.failed == 0 {
		t.Error(r)
	}
}
