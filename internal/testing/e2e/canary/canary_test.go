//go:build linux

package canary

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// trafficScript prints "BODY STATUS" per request until the file named stop exists.
const trafficScript = `for caller in 1 2 3 4; do
  until [ -e stop ]; do
    echo "$(curl -s -m 60 -w ' %{http_code}\n' "http://$1/?[1-10]")"
    sleep 0.3
  done &
done
wait
rm stop
`

func TestCanaryOfUnmodifiedApplicationsUnderMTLS(t *testing.T) {
	s := newSandbox(t, "nginx", "python3", "curl")
	s.StartMTLSHost("web", "edge")
	register := func(variant, address, command string) *shell.Process {
		p := s.Background(variant, "dona register web --identity id-web --variant %s --address %s -- %s", variant, address, command)
		p.WaitForOutput("endpoint registered")
		return p
	}
	nginx := func(variant string) *shell.Process {
		address := s.Address()
		s.Write(variant+".conf", fmt.Sprintf(shell.NginxConfig, variant, address))
		return register(variant, address, "nginx -e stderr -p $PWD -c "+variant+".conf")
	}
	v1 := nginx("v1")
	s.Sh("dona policy set web --hold-new-variants")
	front := s.Address()
	s.Background("proxy", "dona proxy --identity id-edge --service web --listen %s --upstream-timeout 3s", front)
	systest.Until(s, "the proxy", func() bool { status, _ := systest.Get("http://" + front); return status == 200 })
	s.Write("traffic.sh", trafficScript)
	stopTraffic := func(p *shell.Process) map[string]int {
		s.Write("stop", "")
		p.ExpectExit(0)
		responses := map[string]int{}
		for line := range strings.Lines(p.Output()) {
			responses[strings.TrimSpace(line)]++
		}
		t.Logf("%s: %v", p.Name, responses)
		return responses
	}

	traffic := s.Background("promotion-traffic", "bash traffic.sh %s", front)
	port := s.Port()
	s.Sh("mkdir v2; printf v2 >v2/index.html")
	register("v2", "127.0.0.1:"+port, "python3 -m http.server -b 127.0.0.1 -d v2 "+port)
	s.Background("promotion", "dona rollout start web --canary v2 --stable v1 --steps 50,100 --step 2s --gate sequential --watch").ExpectExit(0)
	v1.SignalGroup(syscall.SIGTERM)
	v1.ExpectExit(0)
	if got := stopTraffic(traffic); len(got) != 2 || got["v1 200"] == 0 || got["v2 200"] == 0 {
		t.Fatalf("responses during the promotion: %v, want only successes, from both variants", got)
	}

	// The kernel still accepts connections for a frozen nginx, so its TCP health check
	// passes and only the hung requests can cause the rollback.
	traffic = s.Background("rollback-traffic", "bash traffic.sh %s", front)
	v3 := nginx("v3")
	rollout := s.Background("rollback", "dona rollout start web --canary v3 --stable v2 --steps 50,100 --step 5m --gate sequential --watch")
	traffic.WaitForOutput("v3 200")
	s.Must(syscall.Kill(-s.AwaitPID("v3.pid"), syscall.SIGSTOP))
	rollout.ExpectExit(1)
	rollout.WaitForOutput("ROLLED_BACK")
	t.Log(rollout.Output())
	stopTraffic(traffic)
	systest.Until(s, "the proxy to apply the rollback", func() bool { return s.WebStatus().GetWatchers().GetOnCurrentVersion() == 1 })
	if got := s.Sh("curl -s 'http://%s/?[1-50]'", front); got != strings.Repeat("v2", 50) {
		t.Errorf("responses after the rollback: %s", got)
	}
	v3.SignalGroup(syscall.SIGTERM)
	v3.ExpectExit(0)
}
