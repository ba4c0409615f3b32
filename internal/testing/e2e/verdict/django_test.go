//go:build linux

// Package verdict tests the default verdict on releases of a real web application.
package verdict

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	python         = "/usr/bin/python3" // the interpreter of Debian's Django and gunicorn
	exitRolledBack = 6
)

// An application is a module in testdata, and the flags with which dona run starts it.
type application struct {
	module string
	flags  []string
}

var shop = application{module: "shop"}

// A site is one service that runs an application. Its name is the fault of its second version.
type site struct {
	*systest.Cluster
	app         application
	t           *testing.T
	name        string
	identity    string
	deployer    []string // the environment of a CI job
	visitors    *visitors
	stopTraffic func()
	attempts    int
	canary      *systest.Process
	watch       *systest.Process
}

func TestDjangoReleasesNeedNoSettings(t *testing.T) {
	systest.Long(t)
	if exec.Command(python, "-c", "import django").Run() != nil {
		t.Skip("missing tool: python3-django")
	}
	sites := shop.startSites(t, "healthy", "missing-url", "login-loop", "slow-query")
	healthy, missing, loop, slow := sites[0], sites[1], sites[2], sites[3]
	for _, s := range sites {
		s.release()
	}
	for _, s := range sites {
		s.watch.WaitForOutput("step 1/4")
		s.stopTraffic = s.visitors.start(t)
	}

	healthy.watch.WaitForOutput("step 2/4")
	systest.Must(t, os.Rename(healthy.database(), healthy.database()+".away"))
	systest.Until(t, "visitors to see the outage", func() bool { return healthy.visitors.serverErrors.Load() >= 150 })
	systest.Must(t, os.Rename(healthy.database()+".away", healthy.database()))

	missing.expectRollback(`GET /cart returned 404 for \d+ of \d+ visitors on v2, and 0 of \d+ on v1.*dona rollout accept missing-url --variant v2`)
	rejected := missing.detail().GetStatus().GetId()
	missing.expect(missing.rollout("accept", "--variant", "v2", "--reason", "the cart moved"), "accepted not-found:GET /cart for v2", "queued again")
	missing.release()

	loop.expectRollback(`GET /login redirected to itself`)
	loop.stopTraffic()
	slow.expectRollback(`was slow`)
	slow.stopTraffic()

	healthy.expectResult(0, `PROGRESSING.*about \d+ (s|min) left`, "PROMOTED")
	healthy.stopTraffic()
	healthy.expect(healthy.rollout("report"), "PROMOTED", `failure +[1-9]\d* \(.*visitors? +[1-9]\d* \(`)

	missing.expectResult(0, "PROMOTED")
	missing.expect(missing.rollout("report", "--variant", "v2"), "PROMOTED", "Not compared: not-found:GET /cart")
	missing.expect(missing.rollout("report", "--id", rejected, "--markdown"), "^### .*ROLLED_BACK", "\n\\| `GET /cart` \\| requests", `\| not-found \| 0 \| [1-9]`)
}

// startSites starts a host with mTLS, two proxies and the first version of each site.
func (app application) startSites(t *testing.T, names ...string) (sites []*site) {
	c := systest.New(t, systest.Programs(t)).StartCluster("", "host")
	source, err := os.ReadFile("testdata/" + app.module + ".py")
	systest.Must(t, err)
	script, proxies := c.Write(app.module+".py", string(source)), []string{c.Address(), c.Address()}
	for i, address := range proxies {
		name := fmt.Sprint("proxy", i)
		c.Start(name, nil, c.Program("dona"), "proxy", "--host", c.Hosts[0].GRPC, "--identity", c.Enroll(name, "svc/edge"), "--listen", address, "--sticky", "--trusted-proxy", "127.0.0.1")
	}
	for _, name := range names {
		s := &site{Cluster: c, app: app, t: t, name: name, identity: c.Enroll(name, "svc/"+name), visitors: &visitors{host: name + ".test", proxies: proxies}}
		s.visitors.transport.MaxConnsPerHost = maxConnsPerProxy
		token := strings.TrimSpace(string(c.MustDona("token create --role deployer --service", name, "ci-"+name)))
		s.deployer = []string{"DONA_HOST=" + c.Hosts[0].HTTP, "DONA_CA_FILE=" + c.Bundle, "DONA_API_TOKEN=" + token}
		if output, code := c.Exec([]string{"DATABASE=" + s.database()}, python, script); code != 0 {
			t.Fatalf("cannot create the database:\n%s", output)
		}
		s.run("v1", "")
		sites = append(sites, s)
	}
	for _, s := range sites {
		s.rollout("watch", "--variant", "v1")
		c.MustDona("apply -f", c.Write(s.name+".yaml", fmt.Sprintf("{service: %s, ingress: [{host: %s}]}", s.name, s.visitors.host)))
		client := &http.Client{Transport: &s.visitors.transport, Timeout: systest.Patience}
		for _, proxy := range proxies {
			systest.Until(t, s.name+" to serve", func() bool { return s.visitors.get(t.Context(), client, proxy, "/") == http.StatusOK })
		}
	}
	return sites
}

func (s *site) database() string { return s.Path(s.name + ".sqlite3") }

func (s *site) run(variant, fault string) *systest.Process {
	args := slices.Concat(
		[]string{"run", s.name, "--host", s.Hosts[0].GRPC, "--identity", s.identity, "--variant", variant, "--health", "/up", "--health-timeout", "30s"},
		s.app.flags,
		[]string{"--", systest.Tool(s.t, "gunicorn"), "--threads", "6", "--chdir", s.Path(), "--bind", "127.0.0.1:{port}", s.app.module})
	return s.Start(fmt.Sprintf("%s-%s-%d", s.name, variant, s.attempts), []string{"DATABASE=" + s.database(), "FAULT=" + fault}, s.Program("dona"), args...)
}

// release starts v2 and watches it, as a CI job does.
func (s *site) release() {
	s.attempts++
	s.canary = s.run("v2", s.name)
	s.watch = s.Start(fmt.Sprint(s.name, "-watch-", s.attempts), s.deployer, s.Program("dona"), "rollout", "watch", s.name, "--variant", "v2", "--max-wait", "12m")
}

// rollout runs a subcommand of dona rollout with the CI job's token.
func (s *site) rollout(command string, flags ...string) string {
	s.t.Helper()
	output, code := s.Exec(s.deployer, s.Program("dona"), append([]string{"rollout", command, s.name, "--timeout", "1m"}, flags...)...)
	if code != 0 {
		s.t.Fatalf("dona rollout %s %s exited with %d:\n%s", command, s.name, code, output)
	}
	return output
}

func (s *site) detail() *donav1.RolloutDetail {
	s.t.Helper()
	detail := &donav1.RolloutDetail{}
	systest.Must(s.t, protojson.Unmarshal([]byte(s.rollout("report", "--json")), detail))
	return detail
}

func (s *site) expect(output string, patterns ...string) {
	s.t.Helper()
	s.t.Log("\n" + output)
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(output) {
			s.t.Errorf("%s: the output above does not match %s", s.name, pattern)
		}
	}
}

func (s *site) expectResult(want int, patterns ...string) {
	s.t.Helper()
	for s.watch.PID() != 0 { // until --max-wait, which is longer than the harness waits
		time.Sleep(100 * time.Millisecond)
	}
	s.expect(s.watch.Output(), patterns...)
	if code := s.watch.Wait(); code != want {
		s.t.Fatalf("%s: the watch exited with %d, want %d\n%s", s.name, code, want, s.rollout("report"))
	}
}

func (s *site) expectRollback(reason string) {
	s.t.Helper()
	s.expectResult(systest.ExitFailed, "ROLLED_BACK.*"+reason)
	if code := s.canary.Wait(); code != exitRolledBack {
		s.t.Errorf("%s: dona run exited with %d, want %d", s.name, code, exitRolledBack)
	}
}
