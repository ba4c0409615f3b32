//go:build linux

// Package apps releases published versions of real applications, correctly and with ordinary
// deployment mistakes, and checks each verdict. make test-apps runs it.
package apps

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

const (
	puppeteer = "npm puppeteer-core@24.10.0"
	password  = "only-for-tests"

	// A release mostly waits, except while its site starts. .ci/apps runs several processes, each
	// with this limit.
	maxStarting = 1

	// How long the traffic continues after a promotion, unless the version is rolled back.
	healthyBake = 2 * time.Minute
	brokenBake  = 10 * time.Minute

	rollbackLimit = time.Minute

	// Visitors come often during the steps of a rollout, and then as on a quiet site.
	busyTime      = 3 * time.Minute
	busyInterval  = 10 * time.Second
	quietInterval = time.Minute
)

func requireTarget(t *testing.T) {
	if os.Getenv("DONA_TEST_APPS") == "" {
		t.Skip("installs and releases real applications; run make test-apps")
	}
}

// install returns the directory of some packages. It needs the network only the first time.
func install(t *testing.T, packages string) string {
	t.Helper()
	var log strings.Builder
	cmd := exec.CommandContext(t.Context(), "testdata/install", strings.Fields(packages)...)
	cmd.Stderr = &log
	directory, err := cmd.Output()
	if err != nil {
		t.Fatalf("cannot install %s: %v\n%s", packages, err, &log)
	}
	return strings.TrimSpace(string(directory))
}

// TestJobs prints the jobs of .ci/apps, in the order in which they start. TestBake is first, so that
// other jobs run during its night.
func TestJobs(t *testing.T) {
	requireTarget(t)
	fmt.Println("job Bake", django.name)
	fmt.Println("job Decision", django.name)
	fmt.Println("job TwoTabs", nextjs.name)
	for _, app := range apis {
		fmt.Println("job Shapes", app.name)
	}
	for _, app := range applications {
		fmt.Println("job Releases", app.name)
		fmt.Println("job Explore", app.name)
	}
}

// TestInstall downloads everything that the jobs require.
func TestInstall(t *testing.T) {
	requireTarget(t)
	systest.Programs(t)
	install(t, puppeteer)
	for _, app := range slices.Concat(applications, apis) {
		t.Run(app.name, func(t *testing.T) {
			install(t, app.old)
			install(t, app.new)
			if app.tools != "" {
				install(t, app.tools)
			}
		})
	}
}

func requireOnlyLoopback(t *testing.T) {
	interfaces, err := net.Interfaces()
	systest.Must(t, err)
	for _, device := range interfaces {
		if device.Flags&(net.FlagUp|net.FlagLoopback) == net.FlagUp {
			t.Fatalf("%s is up, but the applications must have only loopback; run make test-apps", device.Name)
		}
	}
}

func TestReleases(t *testing.T) {
	requireTarget(t)
	requireOnlyLoopback(t)
	cluster := startHost(t, "")
	browser := startBrowser(t, cluster.System)

	var results table
	var running sync.WaitGroup
	starting := make(chan struct{}, maxStarting)
	start := func(app application, m change, test func(*site) result) {
		if m.found == byExploring {
			return
		}
		starting <- struct{}{}
		started := sync.OnceFunc(func() { <-starting })
		running.Go(func() {
			defer started()
			t.Run(app.name+"/"+m.name, func(t *testing.T) {
				row := result{verdict: "none", reason: "the test failed before a verdict"}
				defer func() { results.add(app.name, m.name, row, t.Failed()) }()
				s := startSite(t, cluster, browser, app, m)
				started()
				row = test(s)
			})
		})
	}

	// The slowest start first.
	start(django, change{name: "empty-database"}, releaseBehindLogin)
	for _, app := range applications {
		for _, m := range append([]change{{name: "healthy"}}, app.healthy...) {
			start(app, m, m.releaseHealthy)
		}
	}
	for _, excused := range []bool{true, false} {
		for _, app := range applications {
			for _, m := range app.mistakes {
				if (m.excuse != "") == excused {
					start(app, m, m.releaseBroken)
				}
			}
		}
	}
	running.Wait()
	systest.Must(t, results.print(os.Stdout))
}

// visitInTurn is the traffic of a release: one visit, and the time until the next.
func (s *site) visitInTurn(n int, elapsed time.Duration) (time.Duration, error) {
	err := s.app.visit(s.visitors[n%len(s.visitors)])
	if elapsed < busyTime {
		return busyInterval, err
	}
	return quietInterval, err
}

func (m change) traffic(s *site) traffic {
	if m.usage != nil {
		return m.usage.traffic(s.visitors)
	}
	return s.visitInTurn
}

func (m change) releaseHealthy(s *site) result {
	r := s.release(m, healthyBake, m.traffic(s))
	r.missed = r.verdict != promoted
	if r.missed {
		s.t.Errorf("a healthy upgrade was not promoted: %s: %s", r.verdict, r.reason)
		return r
	}
	if m.usage != nil {
		m.usage.confirmRejections(s)
	}
	if err := s.app.visit(s.newVisitor(s.proxy)); err != nil {
		s.t.Errorf("the promoted version does not work: %v", err)
	}
	return r
}

func (m change) releaseBroken(s *site) result {
	r := s.release(m, brokenBake, m.traffic(s))
	r.harmed = s.canaryRequests(0)
	r.missed = r.verdict != rolledBack
	r.excuse = m.excuse
	switch {
	case m.excuse != "" && r.verdict == promoted:
	case r.verdict != rolledBack:
		s.t.Errorf("the mistake was not rolled back: %s: %s", r.verdict, r.reason)
	case m.excuse != "":
	case m.usage != nil:
		m.usage.checkFailures(s, r)
	case !r.byRehearsal:
		s.t.Errorf("the rehearsal did not find the mistake: %s", r.reason)
	case r.harmed > 0:
		s.t.Errorf("%d requests reached the broken version", r.harmed)
	case r.elapsed > rollbackLimit:
		s.t.Errorf("the rollback took %s, want at most %s", r.elapsed, rollbackLimit)
	}
	s.confirmBroken(m)
	return r
}

// visitDirectly starts the changed version without Dodona, and uses it.
func (s *site) visitDirectly(m change) error {
	s.stopVersions()
	v := s.build("control", s.app.new, m)
	s.Start(s.name+"-control", v.env, "bash", v.script(s.app.serve)...)
	v.awaitListener(s.t)
	time.Sleep(startupTime)
	return s.use(m, s.newVisitor(v.address))
}

func (s *site) use(m change, direct *visitor) error {
	if m.usage != nil {
		return m.usage.begin([]*visitor{direct})
	}
	return s.app.visit(direct)
}

// confirmBroken checks the case itself: without Dodona, a visit to the broken version must fail.
func (s *site) confirmBroken(m change) {
	err := s.visitDirectly(m)
	if err == nil {
		s.t.Error("the case is invalid: a visit to the broken version works")
		return
	}
	s.t.Logf("without Dodona, a visit fails: %v", err)
}
