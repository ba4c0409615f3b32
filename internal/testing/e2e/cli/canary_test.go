//go:build linux

package cli

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

const nginxConfig = `daemon off;
pid %[1]s.pid;
events {}
http {
  access_log off;
  client_body_temp_path %[1]s; proxy_temp_path %[1]s; fastcgi_temp_path %[1]s;
  uwsgi_temp_path %[1]s; scgi_temp_path %[1]s;
  server { listen %[2]s; return 200 %[1]s; }
}
`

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
	s.startMTLSHost("web", "edge")
	register := func(variant, address, command string) *process {
		p := s.start(variant, "dona register web --identity id-web --variant %s --address %s -- %s", variant, address, command)
		p.WaitForOutput("endpoint registered")
		return p
	}
	nginx := func(variant string) *process {
		address := s.Address()
		s.Write(variant+".conf", fmt.Sprintf(nginxConfig, variant, address))
		return register(variant, address, "nginx -e stderr -p $PWD -c "+variant+".conf")
	}
	v1 := nginx("v1")
	s.sh("dona policy set web --hold-new-variants")
	front := s.Address()
	s.start("proxy", "dona proxy --identity id-edge --service web --listen %s --upstream-timeout 3s", front)
	systest.Until(s, "the proxy", func() bool { status, _ := systest.Get("http://" + front); return status == 200 })
	s.Write("traffic.sh", trafficScript)
	stopTraffic := func(p *process) map[string]int {
		s.Write("stop", "")
		p.expectExit(0)
		responses := map[string]int{}
		for line := range strings.Lines(p.Output()) {
			responses[strings.TrimSpace(line)]++
		}
		t.Logf("%s: %v", p.Name, responses)
		return responses
	}

	traffic := s.start("promotion-traffic", "bash traffic.sh %s", front)
	port := s.port()
	s.sh("mkdir v2; printf v2 >v2/index.html")
	register("v2", "127.0.0.1:"+port, "python3 -m http.server -b 127.0.0.1 -d v2 "+port)
	s.start("promotion", "dona rollout start web --canary v2 --stable v1 --steps 50,100 --step 2s --gate sequential --watch").expectExit(0)
	v1.signal(syscall.SIGTERM)
	v1.expectExit(0)
	if got := stopTraffic(traffic); len(got) != 2 || got["v1 200"] == 0 || got["v2 200"] == 0 {
		t.Fatalf("responses during the promotion: %v, want only successes, from both variants", got)
	}

	// The kernel still accepts connections for a frozen nginx, so its TCP health check
	// passes and only the hung requests can cause the rollback.
	traffic = s.start("rollback-traffic", "bash traffic.sh %s", front)
	v3 := nginx("v3")
	rollout := s.start("rollback", "dona rollout start web --canary v3 --stable v2 --steps 50,100 --step 5m --gate sequential --watch")
	traffic.WaitForOutput("v3 200")
	s.must(syscall.Kill(-s.pid("v3.pid"), syscall.SIGSTOP))
	rollout.expectExit(1)
	rollout.WaitForOutput("ROLLED_BACK")
	t.Log(rollout.Output())
	stopTraffic(traffic)
	systest.Until(s, "the proxy to apply the rollback", func() bool { return s.status().GetWatchers().GetOnCurrentVersion() == 1 })
	if got := s.sh("curl -s 'http://%s/?[1-50]'", front); got != strings.Repeat("v2", 50) {
		t.Errorf("responses after the rollback: %s", got)
	}
	v3.signal(syscall.SIGTERM)
	v3.expectExit(0)
}
