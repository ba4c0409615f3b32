//go:build linux

package sidecar

import (
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestOneCrashRollsAWorkerBack(t *testing.T) {
	m := newMailer(t)
	m.startStable()
	crashing := m.work("v2", "crash")
	m.feedUntilExit(crashing)
	crashing.ExpectExit(systest.ExitFailed)
	m.MustPrint(systest.ExitFailed, "because its command exited", "dona rollout watch mailer --variant v2")
	m.expectNoRestart("v2", exitRolledBack)

	m.launch("run", "mailer", "--variant v3 --worker -- true").ExpectExit(systest.ExitFailed)
	m.MustPrint(systest.ExitFailed, "ROLLED_BACK", "dona rollout watch mailer --variant v3")
	m.launch("run", "mailer", "--variant v4 --worker -- ./missing").ExpectExit(systest.ExitUsage)
	m.MustPrint(systest.ExitFailed, "ROLLED_BACK", "dona rollout watch mailer --variant v4")
	m.expectOnly("v1")
}

// Celery's default pool works like this.
func TestAWorkerThatIsStoppedFinishesTheJobOfItsSubprocess(t *testing.T) {
	s := newSystem(t)
	s.Write("pool.sh", `trap 'touch $1.stopping' TERM
sh -c 'touch $0.busy; until [ -e $0.stopping ]; do sleep 0.1; done; touch $0.done' $1 &
until wait; do :; done`)
	s.Write("wrapper.sh", "sh pool.sh $1; exit")
	for _, command := range []string{"pool", "wrapper"} {
		worker := s.start("run", command, "--variant v1 --worker -- sh %s.sh %[1]s", command)
		s.Sh("until [ -e %s.busy ]; do sleep 0.1; done", command)
		worker.Signal(syscall.SIGTERM)
		worker.Signal(syscall.SIGINT) // as if from GNU timeout, but the kernel cannot merge the two
		worker.ExpectExit(0)
		s.Sh("test -e %s.done", command)
	}
}

func TestAFirstWorkerThatCannotStartIsNotPromoted(t *testing.T) {
	s := newSystem(t)
	s.launch("run", "mailer", "--variant v1 --worker -- false").ExpectExit(systest.ExitFailed)
	s.MustPrint(systest.ExitFailed, "crashed at startup", "dona rollout watch mailer --variant v1")
	s.start("run", "mailer", "--variant v2 --worker -- sleep 1000")
	s.MustPrint(0, "it is the stable version", "dona rollout watch mailer --variant v2")
}

func TestAWorkerWaitsForItsApprovalAndAnAbortStopsIt(t *testing.T) {
	m := newMailer(t)
	stable := m.startStable()
	m.setRollout("steps: [{percent: 0, duration: 1s, approve: true}, {percent: 100, duration: 1h}]")
	canary := m.work("v2", "")
	m.AwaitOutput("dona rollout status mailer", "dona rollout approve")
	m.expectOnly("v1")
	m.expectStarts("v2", 0)
	m.expectNoTalkOfTraffic()

	m.Settle("dona rollout approve mailer")
	m.awaitStarts("v2", 1)
	stable.Stop(systest.Patience)
	m.Must(stable.Start()) // it is still required, although the step is at 100%
	m.awaitStarts("v1", 2)

	stable.Stop(systest.Patience)
	m.MustPrint(0, "v1 is not running", "dona rollout abort mailer")
	canary.ExpectExit(exitRolledBack)
}

func TestARollbackStopsAWorkerWhosePredecessorHasGone(t *testing.T) {
	m := newMailer(t)
	old := m.startStable()
	m.setRollout("step: 1s")
	promoted := m.work("v2", "")
	old.ExpectExit(0)

	m.MustPrint(0, "v1 is not running, so start it", "dona rollout rollback mailer")
	promoted.ExpectExit(exitRolledBack)
	m.AwaitOutput("dona rollout status mailer --json", "v2 was rolled back on request, and v1 is not running")
	m.expectNoTalkOfTraffic()
	m.work("v1", "")
	m.expectOnly("v1")
}

func TestAWorkersErrorCanBeAccepted(t *testing.T) {
	m := newMailer(t)
	old := m.startStable()
	m.feedUntilExit(m.work("v2", "raise"))
	m.setRollout("step: 3s")
	m.Settle("dona rollout accept mailer --variant v2")
	m.work("v2", "raise")
	m.feedUntilExit(old)
	old.ExpectExit(0)
}

func TestAWorkerNeedsNoHost(t *testing.T) {
	m := newMailer(t)
	running := m.startStable()
	m.expectOnly("v1")
	m.cluster.Hosts[0].Kill()
	m.expectOnly("v1")
	running.Signal(syscall.SIGTERM)
	running.ExpectExit(0)
	m.work("v1", "")
	m.expectOnly("v1")
}

func TestAWorkerThatIsDeniedItsQueueDoesNotReplaceStable(t *testing.T) {
	m := newMailer(t)
	stable := m.startStable()
	m.setRollout("step: 1s")
	m.secure("other", "--tcp", m.queue)
	next := m.launch("run", "mailer", "--variant v2 --worker --call tcp:other -- sleep 1000")
	m.AwaitOutput("dona rollout status mailer", "dona share add other --consumer mailer")
	m.expectOnly("v1")
	if strings.Contains(next.Output(), "command started") {
		t.Error("v2 has started")
	}
	m.dona("share add other --consumer mailer")
	stable.ExpectExit(0)
}

func TestAWorkerThatLosesContactIsNotRolledBack(t *testing.T) {
	m := newMailer(t)
	stable := m.startStable()
	m.setRollout("steps: [{percent: 50, duration: 5s, approve: true}, {percent: 100, duration: 1s}]")
	link := m.Relay(m.cluster.Hosts[0].GRPC)
	m.Export("DONA_HOST=" + link.Address)
	m.work("v2", "").WaitForOutput("command started")
	m.Export("DONA_HOST=" + m.cluster.Hosts[0].GRPC)

	link.Impair(systest.Impairment{Reset: true}, systest.Impairment{Reset: true})
	m.AwaitOutput("dona rollout status mailer", "no eligible endpoint of v2")
	time.Sleep(25 * time.Second) // longer than a web server's canary may be absent
	link.Impair(systest.Impairment{}, systest.Impairment{})
	m.AwaitOutput("dona rollout status mailer", "dona rollout approve")
	m.expectNoTalkOfTraffic()
	m.Settle("dona rollout approve mailer")
	stable.ExpectExit(0)
	m.expectStarts("v2", 1)
}

func TestAWorkerIsNeitherCalledNorProbed(t *testing.T) {
	s := newSystem(t)
	worker := s.start("run", "mailer", "--variant v1 --worker -- sleep 1000")
	s.dona("policy set mailer --probe tcp --plaintext=false")
	_, local := s.caller("web", "mailer", "")
	s.awaitResponse("http://"+local, "503")
	s.MustPrint(0, "registered", "dona status mailer")
	if out := s.dona("status mailer --json"); strings.Contains(out, `"checks":{"endpoints"`) {
		t.Errorf("the worker is probed:\n%s", out)
	}
	worker.Kill()
	s.UntilPrinted("v1 has no running instance", "dona status mailer")
	s.awaitResponse("http://"+local, "503")
}

func TestWorkersAndServersDoNotMix(t *testing.T) {
	s := newSystem(t)
	for _, flag := range []string{"--mtls", "--tcp", "--address=:80", "--rehearse", "--test=true", "--health=/"} {
		name, _, _ := strings.Cut(flag, "=")
		s.MustPrint(systest.ExitUsage, name+" cannot be combined with --worker", "dona run mailer --variant v1 --worker "+flag+" -- true")
	}
	expectRejected := func(command, service, flags, text string) {
		t.Helper()
		p := s.launch(command, service, "--variant v2 %s", flags)
		p.WaitForOutput(text)
		p.ExpectExit(systest.ExitFailed)
	}
	address := "--address " + s.serveTCP(func(net.Conn) {})
	const worker = "--worker -- sleep 1000"

	s.start("run", "mailer", "--variant v1 %s", worker).Stop(systest.Patience)
	expectRejected("register", "mailer", address, "service mailer is a queue worker")
	s.MustPrint(systest.ExitFailed, "is a queue worker", "dona rollout start mailer --canary v2 --stable v1 --rehearse")

	s.start("register", "web", "--variant v1 %s", address).Stop(systest.Patience)
	expectRejected("run", "web", worker, "service web has had endpoints with a port")
	s.launch("run", "web", "--variant v3 --worker -- touch took-a-job").ExpectExit(systest.ExitFailed)
	s.Sh("test ! -e took-a-job")
	s.dona("service delete web")
	s.start("run", "web", "--variant v2 %s", worker)
}
