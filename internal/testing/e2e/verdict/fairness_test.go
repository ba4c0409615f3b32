//go:build linux

package verdict

import (
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// notes has the flags that dona setup gives a new site.
var notes = application{"notes", []string{"--bake", "24h", "--inspect", "--rehearse", "--explore", "sitemap"}}

// releaseTime is far more than the default steps take.
const releaseTime = 10 * time.Minute

// The scenarios spend their time waiting for the default steps, so all run concurrently.
func TestSmallTeamsGetAFairVerdict(t *testing.T) {
	systest.Long(t)
	if os.Getenv("DONA_TEST_SITES") == "" {
		t.Skip("takes ten minutes; run make test-sites")
	}
	if exec.Command(python, "-c", "import django").Run() != nil {
		t.Skip("missing tool: python3-django")
	}
	scenarios := map[string]func(*team){
		"mail-provider": (*team).retriesRepairBothVersions,
		"migrated":      (*team).oldVersionRefusesSaves,
		"migrated-tabs": (*team).personUndoesTheRollback,
		"role":          (*team).someUsersAreRefused,
		"two-users":     (*team).twoUsersCannotSave,
		"never-saves":   (*team).noUserCanSave,
		"one-caller":    (*team).oneUserIsRefusedWithoutUnits,
		"logs-out":      (*team).everyUserIsLoggedOut,
		"rare-icon":     (*team).rareFileFails,
	}
	var running sync.WaitGroup
	for _, s := range notes.startSites(t, slices.Sorted(maps.Keys(scenarios))...) {
		time.Sleep(5 * time.Second) // a small machine cannot start all applications together
		running.Go(func() {
			t.Run(s.name, func(t *testing.T) {
				s.t = t
				t.Cleanup(s.visitors.transport.CloseIdleConnections)
				scenarios[s.name](&team{site: s, proxy: s.visitors.proxies[0]})
			})
		})
	}
	running.Wait()
}

// begin lets users work on v1 for a while, and then releases v2.
func (m *team) begin(users int) {
	m.work(users)
	m.awaitMore("saves on v1", &m.saved, 6*users)
	m.release()
	systest.UntilWithin(m.t, releaseTime, "the first step", func() bool { return strings.Contains(m.watch.Output(), "step 1/4") })
}

// promote also begins the later part of the scenario, once every user has loaded a page of v2.
func (m *team) promote(users int) {
	m.begin(users)
	m.expectResult(0, "PROMOTED")
	m.awaitMore("saves on v2", &m.saved, 3*users)
}

func (m *team) goOn() {
	systest.Must(m.t, os.WriteFile(filepath.Join(m.database(), "later"), nil, 0o600))
}

func (m *team) awaitMore(what string, counter interface{ Load() int64 }, n int) {
	m.t.Helper()
	target := counter.Load() + int64(n)
	systest.UntilWithin(m.t, releaseTime, what, func() bool { return counter.Load() >= target })
}

// awaitStatus returns the first status that matches.
func (m *team) awaitStatus(pattern string) (status string) {
	m.t.Helper()
	pattern = "(?s)" + pattern
	for deadline := time.Now().Add(releaseTime); ; time.Sleep(3 * time.Second) {
		status = m.rollout("status")
		if regexp.MustCompile(pattern).MatchString(status) || time.Now().After(deadline) {
			break
		}
	}
	m.expect(status, pattern)
	return status
}

func (m *team) retriesRepairBothVersions() {
	m.promote(5)
	m.goOn()
	m.awaitStatus("keeps failing on v2")
	m.awaitMore("repaired saves", &m.saved, 80)
	m.expect(m.rollout("status"), "PROMOTED")
	if n := m.failedSaves.Load(); n > 0 {
		m.t.Errorf("%d saves failed", n)
	}
}

func (m *team) oldVersionRefusesSaves() {
	m.promote(5)
	m.goOn()
	m.awaitStatus("v2 was rolled back, but serves again because POST /save failed on v1")
	m.awaitMore("saves after the return", &m.saved, 20)
	m.expect(m.rollout("status"), `v2 -> v1  ROLLED_BACK`)
}

var goBackCommand = regexp.MustCompile(`to go back, run: (dona [^;]*--to v2);`)

// The refusals of open pages prove nothing, because the old version may never have supported them.
func (m *team) personUndoesTheRollback() {
	m.promote(5)
	m.keepsTabs.Store(true)
	m.goOn()
	printed := goBackCommand.FindStringSubmatch(m.awaitStatus("POST /save keeps failing on v1"))
	if printed == nil {
		m.t.Fatal("the warning has no command to go back")
	}
	m.awaitMore("refused saves", &m.failedSaves, 20)
	m.expect(m.rollout("status"), "(?s)ROLLED_BACK.*GET /board failed")
	if output, code := m.Exec(m.deployer, m.Program("dona"), strings.Fields(printed[1])[1:]...); code != 0 {
		m.t.Fatalf("%s exited with %d:\n%s", printed[1], code, output)
	}
	user := m.newBrowser(99)
	user.send(m.t.Context(), http.MethodPost, "/login", "")
	systest.Until(m.t, "a save", func() bool { return user.send(m.t.Context(), http.MethodPost, "/save", "") == http.StatusOK })
	if state := m.detail().GetStatus().GetState(); state != donav1.RolloutStatus_STATE_ROLLED_BACK {
		m.t.Errorf("the command started a rollout, which is %s", state)
	}
}

func (m *team) someUsersAreRefused() {
	m.promote(8)
	m.goOn()
	m.awaitMore("refused saves", &m.failedSaves, 18)
	for range 5 {
		m.expect(m.rollout("status"), `POST /save keeps failing on v2.* returned 403 .*users affected: 3`)
		m.awaitMore("more refused saves", &m.failedSaves, 6)
	}
}

func (m *team) twoUsersCannotSave() {
	m.begin(14)
	m.awaitStatus(`ROLLED_BACK.*POST /save failed \(500\).*users affected: 2`)
}

func (m *team) noUserCanSave() {
	m.begin(4)
	m.expectResult(systest.ExitFailed, `ROLLED_BACK.*POST /save`)
}

// A proxy without sticky sessions reports no units, like one that has joined a Kubernetes Service.
func (m *team) oneUserIsRefusedWithoutUnits() {
	m.proxy = m.Address()
	m.Start("joined", nil, m.Program("dona"), "proxy", "--host", m.Hosts[0].GRPC, "--identity", m.Enroll("joined", "svc/edge"),
		"--listen", m.proxy, "--trusted-proxy", "127.0.0.1")
	first := m.newBrowser(0)
	systest.Until(m.t, "the proxy", func() bool { return first.send(m.t.Context(), http.MethodGet, "/", "") == http.StatusOK })
	m.begin(6)
	m.expectResult(0, "PROMOTED")
	m.awaitStatus(`POST /save keeps failing on v2.*users affected: 1`)
}

func (m *team) everyUserIsLoggedOut() {
	m.begin(4)
	m.awaitStatus(`ROLLED_BACK.*403|HOLDING.*(403|refuses most requests)`)
	if output := m.watch.Output(); strings.Contains(output, "PROMOTED") {
		m.t.Errorf("v2 was promoted:\n%s", output)
	}
}

func (m *team) rareFileFails() {
	m.visitOnce()
	m.begin(2)
	m.awaitStatus(`ROLLED_BACK.*GET /touch.ico|GET /touch.ico keeps failing on v2`)
}
