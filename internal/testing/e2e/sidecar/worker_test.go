//go:build linux

package sidecar

import (
	"fmt"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

const exitRolledBack = 6

// A mailer is a queue worker whose Redis requires mTLS.
type mailer struct {
	*system
	queue string // Redis's own address
	jobs  int
}

func newMailer(t *testing.T) *mailer {
	m := &mailer{system: newSystem(t, "redis-server", "redis-cli", "python3")}
	_, m.queue = m.startRedis("redis-server", "--protected-mode no")
	m.secure("queue", "--tcp", m.queue)
	m.dona("share set queue --consumer mailer")
	return m
}

// work starts an instance. fault is an argument of mailer.py.
func (m *mailer) work(variant, fault string) *shell.Process {
	script := m.Checkout("internal/testing/e2e/sidecar/testdata/mailer.py")
	return m.launch("run", "mailer", "--variant %s --worker --call tcp:queue -- python3 %s %[1]s %[3]s", variant, script, fault)
}

// startStable returns once the service's first version is registered.
func (m *mailer) startStable() *shell.Process {
	p := m.work("v1", "")
	p.WaitForOutput("it is the stable version")
	return p
}

func (m *mailer) setRollout(settings string) {
	m.Write("mailer.yaml", "{service: mailer, rollout: {"+settings+"}}")
	m.Settle("dona apply -f mailer.yaml")
}

func (m *mailer) starts(variant string) int {
	return strings.Count(m.redis(m.queue, "LRANGE starts 0 -1"), variant)
}

func (m *mailer) awaitStarts(variant string, n int) {
	m.Helper()
	systest.Until(m, "the start of "+variant, func() bool { return m.starts(variant) >= n })
}

func (m *mailer) expectStarts(variant string, want int) {
	m.Helper()
	if got := m.starts(variant); got != want {
		m.Errorf("%s has started %d times, want %d", variant, got, want)
	}
}

// expectNoRestart runs a stopped version again, as a service manager would.
func (m *mailer) expectNoRestart(variant string, code int) {
	m.Helper()
	p := m.work(variant, "")
	p.ExpectExit(code)
	if strings.Contains(p.Output(), "command started") {
		m.Errorf("%s has started again", variant)
	}
}

func (m *mailer) enqueue(n int) (jobs []string) {
	for range n {
		m.jobs++
		jobs = append(jobs, fmt.Sprintf("job%d.", m.jobs))
	}
	m.redis(m.queue, "RPUSH jobs "+strings.Join(jobs, " "))
	return jobs
}

// feedUntilExit keeps the queue busy, so that a broken version meets its fault.
func (m *mailer) feedUntilExit(p *shell.Process) {
	m.Helper()
	systest.Until(m, "the exit of "+p.Name, func() bool {
		if m.redis(m.queue, "LLEN jobs") == "0" {
			m.enqueue(10)
		}
		exited, _ := p.Exited()
		return exited
	})
}

// expectOnly checks that one version finishes all new jobs.
func (m *mailer) expectOnly(variant string) {
	m.Helper()
	for _, job := range m.enqueue(10) {
		systest.Until(m, variant+" to finish "+job, func() bool {
			return strings.Contains(m.redis(m.queue, "LRANGE done 0 -1"), variant+":"+job)
		})
	}
}

// expectNoTalkOfTraffic reads everything that describes the service.
func (m *mailer) expectNoTalkOfTraffic() {
	m.Helper()
	out := m.Sh("dona status mailer; dona rollout status mailer || true; dona status | grep mailer")
	m.Log(out)
	for _, claim := range []string{"%", "traffic", "healthy instance", "no caller", "serves", "visitor", "weight"} {
		if strings.Contains(out, claim) {
			m.Errorf("the status of a worker has %q", claim)
		}
	}
}

func TestABrokenWorkerIsStoppedAndAGoodOneReplacesStable(t *testing.T) {
	m := newMailer(t)
	first, second := m.startStable(), m.startStable()
	m.awaitStarts("v1", 2)

	broken := m.work("v2", "raise")
	m.awaitStarts("v2", 1)
	m.expectNoTalkOfTraffic()
	m.feedUntilExit(broken)
	broken.ExpectExit(exitRolledBack)
	m.AwaitOutput("dona rollout status mailer", "v2 printed KeyError at mailer.py")
	m.expectNoTalkOfTraffic()
	m.expectOnly("v1")

	m.expectNoRestart("v2", exitRolledBack)

	m.setRollout("step: 1s")
	m.work("v3", "")
	m.work("v3", "")
	first.ExpectExit(0)
	second.ExpectExit(0)
	m.MustPrint(0, "PROMOTED", "dona rollout watch mailer --variant v3")
	m.expectNoTalkOfTraffic()
	m.expectOnly("v3")

	m.expectNoRestart("v1", 0)
}
