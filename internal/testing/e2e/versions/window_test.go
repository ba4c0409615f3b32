// Package versions tests programs whose version is outside the hosts' window.
package versions

import (
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/process/buildinfo"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

const unsupported = "99.0.0"

// buildUnsupported links the programs again with another version.
func buildUnsupported(t *testing.T) func(name string) string {
	dir, tags := t.TempDir(), ""
	if systest.Faults {
		tags = "faults"
	}
	const module = "github.com/dodona-project/dodona"
	build := exec.Command("go", "build", "-tags="+tags, "-buildvcs=false", "-o", dir+"/",
		"-ldflags=-s -w -X "+module+"/internal/process/buildinfo.version=v"+unsupported,
		module+"/cmd/dona", module+"/cmd/dona-host", module+"/cmd/proxy-gateway", module+"/cmd/proxy-checker")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return func(name string) string { return filepath.Join(dir, name) }
}

func requireAll(t *testing.T, text string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(text, want) {
			t.Errorf("missing %q in:\n%s", want, text)
		}
	}
}

func TestProgramsOutsideTheWindow(t *testing.T) {
	systest.Long(t)
	program := buildUnsupported(t)
	c := systest.New(t, systest.Programs(t)).StartCluster("", "a")
	host, current := c.Hosts[0], strings.TrimPrefix(buildinfo.Version(), "v")
	dona := func(args ...string) (string, int) {
		return c.Exec(nil, program("dona"), append([]string{"--host", host.GRPC, "--identity", c.Admin, "--timeout", systest.Patience.String()}, args...)...)
	}

	// An operator can read and back up, but not change.
	out, code := dona("flag", "set", "web", "dark", "--type", "bool")
	requireAll(t, out, "nothing was changed", unsupported, current, "upgrade and restart the hosts")
	token := strings.TrimSpace(string(c.MustDona("token create ci --role admin")))
	overHTTPS, _ := c.Exec([]string{"DONA_API_TOKEN=" + token}, program("dona"), "--host", host.HTTP, "--ca-file", c.Bundle,
		"--timeout", systest.Patience.String(), "flag", "set", "web", "dark", "--type", "bool")
	requireAll(t, overHTTPS, "nothing was changed", unsupported, current)
	if services := string(c.MustDona("status --json")); code != systest.ExitFailed || strings.Contains(services, "web") {
		t.Errorf("the change exits %d, and the status is %s", code, services)
	}
	for _, args := range [][]string{{"status"}, {"store", "check"}, {"store", "backup", "--archive-only", c.Path("backup")}} {
		if out, code := dona(args...); code != 0 {
			t.Errorf("dona %v exits %d: %s", args, code, out)
		}
	}
	if info := string(c.MustDona("store info")); strings.Contains(info, unsupported) {
		t.Errorf("an operator's command raised an alarm:\n%s", info)
	}

	// What carries traffic is served, and follows changes.
	for _, variant := range []string{"v1", "v2"} {
		app := systest.Serve(t, func(w http.ResponseWriter, _ *http.Request) { _, _ = fmt.Fprint(w, variant) })
		c.Start(variant, nil, program("dona"), "register", "web", "--variant", variant, "--address", app,
			"--host", host.GRPC, "--identity", c.Enroll(variant, "svc/web"))
	}
	listen := c.Address()
	c.Start("proxy", nil, program("dona"), "proxy", "--service", "web", "--listen", listen, "--host", host.GRPC, "--identity", c.Enroll("edge", "svc/edge"))
	awaitOnly := func(variant string) {
		systest.Until(t, "requests to reach only "+variant, func() bool {
			for range 20 {
				if _, body := systest.Get("http://" + listen); body != variant {
					return false
				}
			}
			return true
		})
	}
	systest.Eventually(t, func() error {
		_, err := c.Dona("rollout weights web v1=100 v2=0")
		return err
	})
	awaitOnly("v1")
	c.MustDona("rollout weights web v1=0 v2=100")
	awaitOnly("v2")

	c.MustDona("pool config publish", c.Write("pool.yaml", `
cluster: {id: c1}
upstreams: [{name: dc, protocol: http, allowAddresses: [loopback], check: {probeConfig: {allow: [loopback]}}, source: {type: static, proxies: ["`+c.Address()+`"]}}]
routings: [{name: all, upstreams: [{name: dc}]}]
`))
	member := func(name, role, key string, args ...string) {
		dir := c.Enroll(name, "prod/"+role+"/one")
		config := c.Write(name+".yaml", fmt.Sprintf("controlPlane: {%s: {cert: %[2]s/cert.pem, key: %[2]s/key.pem, ca: %[2]s/bundle.pem}}\n", key, dir))
		c.Start(name, nil, program(name), append(args, "-control-plane", host.GRPC, "-auto-identity", "-config", config)...)
	}
	member("proxy-gateway", "worker", "gatewayTLS", "-cluster-id", "c1", "-listen", "127.0.0.1:0")
	member("proxy-checker", "checker", "checkerTLS")
	systest.Until(t, "both members to run", func() bool { return strings.Count(string(c.MustDona("pool members")), "running") >= 2 })
	info := string(c.MustDona("store info"))
	for _, client := range []string{"svc/web", "svc/edge", "worker/one", "checker/one"} {
		requireAll(t, info, client+` at 127.0.0.1 is still served, but has version "`+unsupported+`"`)
	}
	t.Log(info)

	// A host does not join.
	joining := c.AddHost("b", "")
	joining.Stop(systest.Patience)
	out, code = c.Exec(nil, program("dona-host"), "--config", joining.Config)
	if code != systest.ExitRefused {
		t.Errorf("the host exits %d", code)
	}
	requireAll(t, out, "runs version "+current+" and this host "+unsupported, "within one minor version")
}
