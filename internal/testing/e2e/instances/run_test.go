//go:build linux

package instances

import (
	"net"
	"net/http"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestRunUsesOnlyItsOwnServerAndNeedsNoHost(t *testing.T) {
	s := newSandbox(t, "python3")
	s.Write("app.sh", `echo $PORT >$1.port; until [ -e $1.go ]; do sleep 0.1; done
trap 'echo interrupted; exit' INT; python3 -m http.server -b 127.0.0.1 $2`)
	run := func(name string) (*shell.Process, string) {
		p := s.Background(name, "dona run web --variant v1 --health / --stop-signal INT -- bash app.sh %s {port}", name)
		return p, "127.0.0.1:" + strconv.Itoa(s.AwaitPID(name+".port"))
	}
	s.Write("first.go", "")
	first, address := run("first")
	systest.Until(s, "the application to serve without a host", func() bool { status, _ := systest.Get("http://" + address); return status == 200 })
	s.StartHost("--dev")
	first.WaitForOutput("web v1 SERVING")

	second, address := run("second")
	listener, err := net.Listen("tcp", address)
	s.Must(err)
	defer listener.Close()
	go func() { _ = http.Serve(listener, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})) }()
	second.WaitForOutput("another process listens")
	s.ExpectStarting(1)
	s.ExpectEndpoints(1, 0)
	s.Write("second.go", "")
	second.ExpectExit(1)
	if strings.Contains(second.Output(), "endpoint registered") {
		t.Errorf("registered another process's server:\n%s", second.Output())
	}

	s.Background("quits", "dona run web --variant v1 -- true").ExpectExit(1)
	first.SignalGroup(syscall.SIGTERM)
	first.WaitForOutput("interrupted")
	first.ExpectExit(0)
	s.ExpectEndpoints(0, 0)
}

func TestRunReportsAStartupCrashToAStalledHost(t *testing.T) {
	s := newSandbox(t)
	host := s.StartHost("--dev")
	host.SignalGroup(syscall.SIGSTOP)
	crash := func(name string) *shell.Process {
		p := s.Background(name, "dona run web --variant v1 -- sh -c 'exit 3'")
		p.WaitForOutput("command exited unexpectedly")
		return p
	}
	impatient := crash("impatient")
	impatient.SignalGroup(syscall.SIGINT)
	impatient.ExpectExit(3)
	impatient.WaitForOutput("no host has recorded the crash")

	patient := crash("patient")
	// dona register starts later and makes only one attempt, so the stall outlasts such an attempt.
	s.Background("register", "dona register other --variant v1 --address %s -- sh -c 'exit 3'", s.Address()).ExpectExit(3)
	host.SignalGroup(syscall.SIGCONT)
	patient.ExpectExit(3)
	s.ExpectFailure("dona rollout watch web --variant v1 --max-wait 1m", "it crashed at startup: the command exited: exit status 3")
}

func TestRunReportsACommandThatCannotStart(t *testing.T) {
	s := newSandbox(t)
	s.StartHost("--dev")
	s.MustPrint(2, "cannot run the command", "dona run web --variant v1 -- gunicron")
	s.MustPrint(1, "gunicron", "dona rollout watch web --variant v1 --max-wait 1m")
	s.MustPrint(1, "exec format error", "echo text >app; chmod +x app; dona run web --variant v2 -- ./app")
	s.MustPrint(1, "exec format error", "dona rollout watch web --variant v2 --max-wait 1m")
}

func TestRunKeepsItsPortAndMarksOnlyARetirement(t *testing.T) {
	s := newSandbox(t, "python3")
	s.StartHost("--dev")
	s.Settle("echo '{service: web, rollout: {auto: true, standby: 1s}}' | dona apply -f -")
	run := func(name, variant string) *shell.Process {
		p := s.Background(name, "dona run web --variant %s --done-file %s.done -- sh -c 'echo $PORT >%[2]s.port; exec python3 -m http.server -b 127.0.0.1 $PORT'", variant, name)
		p.WaitForOutput("endpoint registered")
		return p
	}
	first := run("first", "v1")
	first.SignalGroup(syscall.SIGTERM)
	first.ExpectExit(0)
	again := run("again", "v1")
	s.Sh("dona export web >web.yaml")
	run("next", "v2").WaitForOutput("PROGRESSING")
	s.Settle("dona rollout promote web --all")
	again.ExpectExit(0) // without any request
	s.Sh("cmp first.port again.port; test -e again.done; test ! -e first.done")

	s.MustPrint(0, "no traffic is moved", "dona apply -f web.yaml")
	s.MustPrint(0, "no traffic is moved", "sed 's/&observed//' web.yaml | dona apply -f -")
	s.MustPrint(0, "starts a rollout", "dona diff --retry -f web.yaml || true")
	s.MustPrint(0, "starts a rollout", "sed s/v1/v3/g web.yaml | dona diff -f - || true")
	s.MustPrint(0, "kept without --prune: rollout.auto", "echo '{service: web, rollout: {max_latency: 1s}}' | dona apply -f -")
}

// The host and the application share a network namespace, in which the route to the host
// determines the machine's address.
func TestRunFollowsTheAddressOfItsMachine(t *testing.T) {
	const isolated = "unshare --map-root-user --net --pid --mount-proc --kill-child "
	if exec.Command("sh", "-c", isolated+"true").Run() != nil {
		t.Skip("missing tool: unshare (user namespaces are disabled)")
	}
	s := newSandbox(t, "python3", "ip")
	s.Write("machine.sh", `ip link set lo up
ip address add 172.17.0.1/32 dev lo
dona-host init cluster
export DONA_IDENTITY=cluster/admin/operator DONA_HOST=127.0.0.1:7600
dona-host --config cluster/dona.yaml --grpc-listen 0.0.0.0:7600 &
until dona services; do sleep 0.5; done
token=$(dona --json svid token create --service web | python3 -c 'import json, sys; print(json.load(sys.stdin)["token"])')
dona svid issue --token "$token" --ca-file cluster/admin/operator/bundle.pem --out id
dona run web --variant v1 --health / --identity id --host 10.0.0.1:7600 -- python3 -m http.server {port} 2>run.log &
until grep GET run.log; do sleep 0.5; done

move() {
  ip address add $1/32 dev lo
  ip route replace local 10.0.0.1 dev lo src $1 table local
}
await() {
  until dona --json status web | python3 -c '
import json, sys
config = json.load(sys.stdin)["config"]
sys.exit([e["address"].split(":")[0] for e in config.get("endpoints", [])] != sys.argv[1:])' $1; do sleep 0.5; done
}
move 10.0.0.2
await 10.0.0.2
move 10.0.0.3
ip address del 10.0.0.2/32 dev lo
await 10.0.0.3`)
	s.Sh(isolated + "bash -e machine.sh")
}
