//go:build linux

package apps

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/dodona-project/dodona/internal/spec/rehearse"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const rehearsed = "PASSED"

// untidy has an old exception, a dead image, changing content, a cookie banner, a WebSocket, endless
// polling and a script from another host.
var untidy = application{
	name:  "untidy",
	old:   "npm serve@14.2.8",
	new:   "npm serve@14.2.8",
	build: `sed -i "s/removedWidget/removedWidget$VARIANT/" page.js && cp index.html offers.html`,
	serve: `exec serve --no-clipboard --listen tcp://127.0.0.1:$PORT`,
	visit: read("/stock.json", "Rye"),
	mistakes: []change{
		{name: "invalid-data", after: `echo '{}' >stock.json`, found: byExploring},
	},
}

// TestExplore releases to sites that have never had a visitor, and have no proxy. Each application
// has one host and one old version for all its releases.
func TestExplore(t *testing.T) {
	requireTarget(t)
	requireOnlyLoopback(t)
	browser := startBrowser(t, systest.New(t, ""))
	var results table
	for _, app := range applications {
		t.Run(app.name, func(t *testing.T) {
			s := startUnvisitedSite(t, browser, app)
			s.exploreAll(&results, rehearsed, append([]change{{name: "healthy", found: byExploringOrUsage}}, app.healthy...))
			s.exploreAll(&results, rolledBack, app.mistakes)
		})
	}
	systest.Must(t, results.print(os.Stdout))
}

func startUnvisitedSite(t *testing.T, browser string, app application) *site {
	cluster := startHost(t, fmt.Sprintf("analysis: {%s: {secrets: {%s: %s}}}", rehearse.Provider, app.name, password))
	s := newSite(t, cluster, browser, app, app.name)
	s.runFlags = []string{"--explore", "browser"}
	owner := s.newVisitor(s.startOldVersion().address)
	systest.Eventually(t, owner.reachSite)
	if app.seed != nil {
		systest.Must(t, app.seed(owner))
	}
	if app.rollout != "" {
		s.MustDona("apply -f", s.Write("service.yaml", fmt.Sprintf("{service: %s, rollout: {auto: true, %s}}", s.name, app.rollout)))
	}
	return s
}

func (s *site) exploreAll(results *table, want string, changes []change) {
	for _, m := range changes {
		if m.found == byDefault {
			continue
		}
		s.t.Run(m.name, func(t *testing.T) {
			release := *s
			release.t, release.System, release.versions = t, s.For(t), nil
			row := result{verdict: "none", reason: "the test failed before a verdict"}
			defer func() { results.add(s.app.name, m.name, row, t.Failed()) }()
			row = release.explore(m, want == rolledBack)
			if row.verdict != want || strings.Contains(row.reason, "explore_login failed") {
				t.Errorf("got %s, want %s: %s", row.verdict, want, row.reason)
			}
		})
	}
}

// explore starts a new version, and ends its rollout once the rehearsal has a result.
func (s *site) explore(m change, broken bool) (r result) {
	v := s.build("v2-"+m.name, s.app.new, m)
	s.run(v)
	defer s.stopVersions()
	start := time.Now()
	if m.found == byExploring { // TestReleases checks the other cases
		if err := s.use(m, s.newVisitor(v.address)); (err != nil) != broken {
			s.t.Errorf("the case is invalid: a direct visit gives %v", err)
		}
	}
	for r.verdict == "" && time.Since(start) < maxRollout {
		time.Sleep(2 * time.Second)
		r = s.rehearsalResult(v.variant)
	}
	r.elapsed = time.Since(start)
	if r.verdict != rolledBack {
		s.MustDona("rollout abort", s.name)
	}
	return r
}

// rehearsalResult has no verdict while the rehearsal is pending.
func (s *site) rehearsalResult(variant string) result {
	report, err := s.Dona("rollout report --json --variant", variant, s.name)
	if err != nil {
		return result{reason: err.Error()}
	}
	detail := &donav1.RolloutDetail{}
	systest.Must(s.t, protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(report, detail))
	status := detail.GetStatus()
	at := slices.IndexFunc(status.GetAnalysis(), func(c *donav1.AnalysisResult) bool { return c.Name == rehearse.CheckName })
	if at < 0 {
		return result{reason: status.GetReason()}
	}
	check := status.Analysis[at]
	r := result{reason: check.Detail}
	switch isOver := status.State == donav1.RolloutStatus_STATE_ROLLED_BACK; {
	case isOver && check.Verdict == donav1.Verdict_VERDICT_BREACH:
		r.verdict = rolledBack
	case isOver:
		r.verdict, r.reason = "NOT_REHEARSED", status.Reason
	case check.Verdict == donav1.Verdict_VERDICT_PASS && check.Value > 0:
		r.verdict = rehearsed
	case check.Verdict == donav1.Verdict_VERDICT_PASS && check.HasValue:
		r.verdict = "NOTHING_COMPARED"
	}
	return r
}
