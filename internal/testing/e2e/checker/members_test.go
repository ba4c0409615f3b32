package checker

import (
	"fmt"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// fleet is two hosts on Redis with mTLS.
type fleet struct{ *systest.Cluster }

// startMember starts a gateway (role "worker") or a checker that prefers the first host.
func (f fleet) startMember(role, id string) *systest.Process {
	dir := f.Enroll(id, "prod/"+role+"/"+id)
	program, key := "proxy-checker", "checkerTLS"
	args := []string{"-control-plane", f.Hosts[0].GRPC + "," + f.Hosts[1].GRPC, "-auto-identity"}
	if role == "worker" {
		program, key = "proxy-gateway", "gatewayTLS"
		args = append(args, "-cluster-id", "c1", "-listen", "127.0.0.1:0")
	}
	config := f.Write(id+".yaml", fmt.Sprintf("controlPlane: {%s: {cert: %[2]s/cert.pem, key: %[2]s/key.pem, ca: %[2]s/bundle.pem}}\n", key, dir))
	return f.Start(id, nil, f.Program(program), append(args, "-config", config)...)
}

// await waits until the output of a command matches a pattern.
func (f fleet) await(t *testing.T, command, pattern string) {
	t.Helper()
	systest.Within(t, 4*time.Minute, func() error {
		if out := f.MustDona(command); !regexp.MustCompile(pattern).Match(out) {
			return fmt.Errorf("dona %s does not match %s:\n%s", command, pattern, out)
		}
		return nil
	})
}

func TestMembersThatDisappear(t *testing.T) {
	systest.Long(t)
	f := fleet{systest.New(t, systest.Programs(t)).StartCluster("", "h1", "h2")}
	f.MustDona("pool config publish", f.Write("pool.yaml", fmt.Sprintf(`
cluster: {id: c1}
upstreams:
  - {name: dc, protocol: http, allowAddresses: [loopback], check: {probeConfig: {allow: [loopback]}}, source: {type: static, proxies: [%s]}}
routings:
  - {name: all, upstreams: [{name: dc}]}
`, strings.Join(startProxies(t, 3, proxytest.Options{}), ", "))))
	members := map[string]*systest.Process{}
	for _, fate := range []string{"alive", "killed", "stopped"} {
		members["gw-"+fate] = f.startMember("worker", "gw-"+fate)
		members["ck-"+fate] = f.startMember("checker", "ck-"+fate)
	}
	members["ck-frozen"] = f.startMember("checker", "ck-frozen")
	f.await(t, "pool members", `(?s)(gateway +running +v?\d.*){3}(checker +running +v?\d.*){4}`)
	f.await(t, "pool availability", `dc +enabled +0 +3 `)

	f.Hosts[0].Kill() // all members fail over
	for _, kind := range []string{"gw", "ck"} {
		members[kind+"-killed"].Kill()
	}
	members["ck-frozen"].Signal(syscall.SIGSTOP) // like a lost machine, it closes no connection
	members["ck-stopped"].StopWith(syscall.SIGTERM)
	members["gw-stopped"].StopWith(syscall.SIGTERM)
	f.await(t, "pool members", `(?s)gw-alive +gateway +running.*gw-killed +gateway +missing.*gw-stopped +gateway +stopped.*`+
		`ck-alive +checker +running.*ck-frozen +checker +missing.*ck-killed +checker +missing.*ck-stopped +checker +stopped`)
	f.await(t, "store info", `(?s)checker ck-frozen has disappeared.*checker ck-killed has disappeared.*gateway gw-killed has disappeared`)
	f.Hosts[1].WaitForOutput("gateway has disappeared without shutting down")
	f.Hosts[1].WaitForOutput("checker has disappeared without shutting down")
	out, code := f.Exec(nil, f.Program("dona"), "--host", f.Hosts[1].GRPC, "--identity", f.Admin, "status")
	for _, want := range []string{"proxy pool: ", "1 of 2 gateways running, 1 of 3 checkers running", "gateway gw-killed has disappeared"} {
		if code != 0 || !strings.Contains(out, want) {
			t.Errorf("dona status exits %d, and should report %q:\n%s", code, want, out)
		}
	}
	t.Logf("%s\n%s\n%s", f.MustDona("pool members"), f.MustDona("store info"), out)

	f.await(t, "pool forget ck-killed", "forgot checker ck-killed")
	members["ck-frozen"].Signal(syscall.SIGCONT)
	systest.Must(t, members["gw-killed"].Start())
	systest.Until(t, "the end of the alarms", func() bool { return !strings.Contains(string(f.MustDona("store info")), "disappeared") })
	f.await(t, "pool members", `(?s)gw-killed +gateway +running.*ck-frozen +checker +running[^\n]*\nck-stopped`)
}
