//go:build linux

package operations

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestKillSwitchOutlastsAPauseOfRedis(t *testing.T) {
	s := newSandbox(t)
	c := s.StartCluster("", "a", "b")
	s.Export("DONA_IDENTITY=" + c.Admin)
	targets := map[string]string{"one": c.Hosts[0].GRPC, "both": c.Operator.Hosts()}
	for service := range targets {
		c.MustDona("flag set " + service + " k --type bool")
	}

	c.Redis.Signal(syscall.SIGSTOP)
	commands := map[string]*shell.Process{}
	for service, hosts := range targets {
		commands[service] = s.Background(service, "dona --host %s --timeout 90s flag set %s k --disabled", hosts, service)
	}
	time.Sleep(5 * time.Second) // the length of the fault
	c.Redis.Signal(syscall.SIGCONT)

	for service, command := range commands {
		command.ExpectExit(0)
		if flags := string(c.MustDona("--json flag list " + service)); !strings.Contains(strings.ReplaceAll(flags, " ", ""), `"disabled":true`) {
			t.Errorf("the flag is still on: %s", flags)
		}
	}
}

// The commands cover each way to connect: calls, watches, downloads, API tokens, the bootstrap
// listener, renewal and the SDK.
func TestCommandsWorkOverASlowLink(t *testing.T) {
	s := newSandbox(t, "python3")
	host, front := s.StartMTLSHost("api"), s.Address()
	s.Sh("dona token create ci --role viewer >token; chmod 600 token")
	slowLink := func(variable string) string {
		relay, oneWay := s.Relay(s.Sh("printf $%s", variable)), systest.Impairment{Delay: 300 * time.Millisecond}
		relay.Impair(oneWay, oneWay)
		return relay.Address
	}
	s.Export("DONA_HOST="+slowLink("DONA_HOST"), "DONA_BOOTSTRAP="+slowLink("DONA_BOOTSTRAP"), "DONA_CA_FILE=cluster/admin/operator/bundle.pem")
	s.Enroll("web")
	s.Background("proxy", "dona proxy --identity id-web --service web --listen %s", front)
	s.Background("run", "dona run web --identity id-web --variant v1 -- python3 -m http.server -b 127.0.0.1 {port}").WaitForOutput("web v1 SERVING")

	var commands []*shell.Process
	for _, args := range []string{
		"whoami", "status web", "plugin list", "store check", "flag set web k --type bool",
		"apply -f " + s.Write("api.yaml", "service: api\ningress: [{host: api.test}]\n"),
		"rollout watch web --variant v1", "attest fetch web --out report", "store backup backup",
		"svid renew --identity id-api",
		"services --host " + slowLink("DONA_HTTP_LISTEN") + " --api-token-file token",
	} {
		commands = append(commands, s.Background(strings.Fields(args)[0], "dona --timeout 90s %s", args))
	}
	for _, command := range commands {
		command.ExpectExit(0)
	}
	systest.Until(s, "the proxy", func() bool { status, _ := systest.Get("http://" + front); return status == 200 })

	host.Signal(syscall.SIGSTOP)
	s.MustPrint(1, `"code":"AWAY","message":"timed out`, "dona --json --timeout 2s whoami")
}
