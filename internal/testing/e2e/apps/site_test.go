//go:build linux

package apps

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/dodona-project/dodona/internal/spec/rehearse"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	promoted   = "PROMOTED"
	rolledBack = "ROLLED_BACK"

	visitorCount = 4
	maxRollout   = 20 * time.Minute
	startupTime  = 15 * time.Second // for an application that listens before it has data
	reportTime   = 15 * time.Second // for the proxy to report the visits before a release
)

// A site is one service with its own proxy and the settings of dona setup.
type site struct {
	systest.Cluster
	t        *testing.T
	app      application
	name     string
	host     string // the public host name
	proxy    string // the address of dona proxy
	browser  string // the URL of testdata/browser.mjs
	identity string
	tools    string   // the directory of the application's tools, if any
	runFlags []string // more flags of dona run
	versions []*systest.Process
	visitors []*visitor
	clients  int      // the number of client addresses in use
	typist   *visitor // the user who mistypes a password
	typos    int      // the wrong passwords that v2 has rejected
}

func newSite(t *testing.T, cluster *systest.Cluster, browser string, app application, name string) *site {
	s := &site{Cluster: *cluster, t: t, app: app, name: name, host: app.name + ".test", browser: browser}
	s.System = cluster.For(t)
	s.identity = s.Enroll(s.name, "svc/"+s.name)
	if app.tools != "" {
		s.tools = install(t, app.tools)
	}
	systest.Must(t, os.MkdirAll(s.Path(s.name, "data"), 0o700))
	return s
}

func (s *site) startOldVersion() version {
	app := s.app
	first := s.build("v1", app.old, change{})
	if app.database != "" {
		s.Start(s.name+"-database", first.env, "bash", first.script(app.database)...)
		s.runScript(first, `until [ -S $DATA/db.sock ]; do sleep 0.2; done`)
	}
	s.runScript(first, app.prepare)
	s.run(first)
	s.MustDona("rollout watch --variant v1 --max-wait 3m", s.name)
	return first
}

// startSite serves the application's old version, which two visitors or the change's users then use.
func startSite(t *testing.T, cluster *systest.Cluster, browser string, app application, m change) *site {
	s := newSite(t, cluster, browser, app, app.name+"-"+m.name)
	s.proxy = s.Address()
	args := []string{"proxy", "--host", s.Hosts[0].GRPC, "--identity", s.Enroll(s.name+"-proxy", "svc/edge"),
		"--listen", s.proxy, "--service", s.name, "--access-log", s.Path(s.name, "access.log")}
	args = append(args, strings.Fields(readSetupSettings(t).ProxyFlags)...)
	s.Start(s.name+"-proxy", nil, s.Program("dona"), args...)

	s.startOldVersion()
	count := visitorCount
	if m.usage != nil {
		count = len(m.usage.users)
	}
	for range count {
		s.visitors = append(s.visitors, s.newVisitor(s.proxy))
	}
	systest.Eventually(t, s.visitors[0].reachSite)
	if app.seed != nil {
		systest.Must(t, app.seed(s.visitors[0]))
	}
	systest.Eventually(t, func() error { return app.visit(s.visitors[0]) })
	if m.usage != nil {
		systest.Must(t, m.usage.begin(s.visitors))
		return s
	}
	systest.Must(t, app.visit(s.visitors[1]))
	return s
}

// A version is a directory from which an application is ready to start.
type version struct {
	variant, directory, address string
	env                         []string
}

// programDirs returns a prefix for PATH.
func programDirs(directory string) string {
	if directory == "" {
		return ""
	}
	return directory + "/bin:" + directory + "/node_modules/.bin:"
}

func (s *site) build(variant, packages string, m change) version {
	v := version{variant: variant, directory: s.Path(s.name, variant), address: s.Address()}
	installed := install(s.t, packages)
	_, port, err := net.SplitHostPort(v.address)
	systest.Must(s.t, err)
	testdata, err := filepath.Abs("testdata")
	systest.Must(s.t, err)
	v.env = slices.Concat(s.app.env, []string{
		"PATH=" + programDirs(installed) + programDirs(s.tools) + os.Getenv("PATH"),
		"HOME=" + v.directory,
		"PACKAGE=" + installed,
		"TOOLS=" + s.tools,
		"TESTDATA=" + testdata,
		"PASSWORD=" + password,
		"CHANGE=" + m.name,
		"VARIANT=" + strings.TrimSuffix(variant, "-"+m.name),
		"PORT=" + port,
		"DATA=" + s.Path(s.name, "data"),
		"SITE=http://" + s.host,
		"SITE_HOST=" + s.host,
		"NO_UPDATE_CHECK=1",
		"NO_UPDATE_NOTIFIER=1",
	})
	if m.env != "" {
		v.env = append(v.env, m.env)
	}
	systest.Must(s.t, os.Mkdir(v.directory, 0o700))
	files := "testdata/" + s.app.name
	if _, err := os.Stat(files); err == nil {
		systest.Must(s.t, os.CopyFS(v.directory, os.DirFS(files)))
	}
	s.runScript(v, s.app.build+"\n"+m.after)
	return v
}

// script returns the arguments with which bash runs a script in the version's directory.
func (v version) script(text string) []string {
	return []string{"-ec", "cd \"$0\"\n" + text, v.directory}
}

func (s *site) runScript(v version, text string) {
	if output, code := s.Exec(v.env, "bash", v.script(text)...); code != 0 {
		s.t.Fatalf("%s exited with %d:\n%s", text, code, output)
	}
}

func (v version) awaitListener(t *testing.T) {
	systest.Eventually(t, func() error {
		conn, err := net.Dial("tcp", v.address)
		if err != nil {
			return fmt.Errorf("%s does not listen: %w", v.variant, err)
		}
		return conn.Close()
	})
}

// run starts a version under dona run, and waits until it listens.
func (s *site) run(v version) {
	args := []string{"run", s.name, "--host", s.Hosts[0].GRPC, "--identity", s.identity,
		"--variant", v.variant, "--address", v.address, "--rehearse-url", "http://" + s.host}
	if s.app.health != "" {
		args = append(args, "--health", s.app.health, "--health-interval", "10s", "--health-timeout", "1m")
	}
	args = slices.Concat(args, s.runFlags, []string{"--", "bash"})
	// Setup passes its flags in this variable, so that the command line overrides them.
	env := append(slices.Clone(v.env), "DONA_RUN_FLAGS="+readSetupSettings(s.t).RunFlags)
	process := s.Start(s.name+"-"+v.variant, env, s.Program("dona"), append(args, v.script(s.app.serve)...)...)
	s.versions = append(s.versions, process)
	v.awaitListener(s.t)
}

func (s *site) stopVersions() {
	for _, process := range s.versions {
		process.Stop(systest.Patience)
	}
}

// traffic makes the nth visit of a release, and returns the time from its start to the next one.
type traffic func(n int, elapsed time.Duration) (time.Duration, error)

// release starts the new version, and sends traffic until it is rolled back or has baked for the
// given time. The clock starts when the new version listens, and stops at the last verdict.
func (s *site) release(m change, bake time.Duration, visit traffic) (r result) {
	next := s.build("v2", s.app.new, m)
	time.Sleep(reportTime)
	s.run(next)
	start := time.Now()
	watch := s.Start(s.name+"-watch", nil, s.Program("dona"), "rollout", "watch", s.name, "--host", s.Hosts[0].GRPC,
		"--identity", s.Admin, "--variant", "v2", "--max-wait", maxRollout.String())
	ended := make(chan time.Duration, 1)
	go func() {
		for watch.PID() != 0 {
			time.Sleep(100 * time.Millisecond)
		}
		ended <- time.Since(start)
	}()

	var nextVisit time.Time
	visitIfDue := func() {
		began := time.Now()
		if began.Before(nextVisit) {
			return
		}
		interval, err := visit(r.visits, began.Sub(start))
		nextVisit = began.Add(interval)
		r.visits++
		if err != nil {
			r.failedVisits++
			s.t.Logf("the visit at %.0f s failed: %v", began.Sub(start).Seconds(), err)
		}
	}
	untilNextVisit := func() time.Duration { return max(time.Until(nextVisit), time.Second) }
	for r.elapsed == 0 {
		visitIfDue()
		select {
		case r.elapsed = <-ended:
		case <-time.After(untilNextVisit()):
		}
	}
	s.t.Log("\n" + watch.Output())
	status := s.readVerdict(&r)
	if r.verdict == promoted && status.GetBake().GetFallback() != "v1" {
		s.t.Error("v2 was promoted without v1 as its fallback")
	}

	deadline := time.Now().Add(bake)
	for r.verdict == promoted && time.Now().Before(deadline) {
		visitIfDue()
		time.Sleep(min(untilNextVisit(), busyInterval))
		s.readVerdict(&r)
		if r.verdict != promoted {
			r.elapsed = time.Since(start)
			r.reason = "during the bake: " + r.reason
		}
	}
	return r
}

// readVerdict updates a result from the report on v2, and returns that rollout's status.
func (s *site) readVerdict(r *result) *donav1.RolloutStatus {
	detail := &donav1.RolloutDetail{}
	report := s.MustDona("rollout report --json --variant v2", s.name)
	s.Write(filepath.Join(s.name, "report.json"), string(report))
	systest.Must(s.t, protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(report, detail))
	status := detail.GetStatus()
	r.verdict = strings.TrimPrefix(status.GetState().String(), "STATE_")
	r.reason, _, _ = strings.Cut(status.GetReason(), "; if that is intended")
	r.byRehearsal = slices.ContainsFunc(status.GetAnalysis(), func(check *donav1.AnalysisResult) bool {
		return check.Name == rehearse.CheckName && check.Verdict == donav1.Verdict_VERDICT_BREACH
	})
	return status
}

// canaryRequests counts the visitors' requests to v2 in the proxy's access log. A status other than 0
// selects the responses to count.
func (s *site) canaryRequests(status int) int {
	log, err := os.ReadFile(s.Path(s.name, "access.log"))
	systest.Must(s.t, err)
	variants := map[string]int{}
	for line := range bytes.Lines(log) {
		var entry struct {
			Variant string
			Status  int
		}
		systest.Must(s.t, json.Unmarshal(line, &entry))
		selected := status == 0 || entry.Status == status
		if selected || entry.Variant == "v1" {
			variants[entry.Variant]++
		}
	}
	if variants["v1"] == 0 {
		s.t.Error("the access log does not show the requests to v1")
	}
	return variants["v2"]
}
