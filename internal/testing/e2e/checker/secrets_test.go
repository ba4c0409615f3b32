package checker

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

// A host, and then a checker, probe Redis on a port from a label, with a password from a
// file that is rotated as in a Kubernetes Secret volume.
func TestSecretFilesAreWatched(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	s := h.System
	redis := s.StartRedis()
	rotations := 0
	mount := func(name, password string) {
		rotations++
		systest.Must(t, os.Symlink(s.Write(fmt.Sprint("value-", rotations), password), s.Path("link")))
		systest.Must(t, os.Rename(s.Path("link"), s.Path(name)))
	}
	settings := func(name string) string {
		mount(name, "planted-wrong\n")
		return "plugins: {probe: {tcp: {env: {PROBE_ALLOW: loopback}, secrets: {redis: {file: " + s.Path(name) + "}}}}}\n"
	}
	h.Configure(settings("host-secret"))
	h.Flags = append(h.Flags, "--check-interval", "200ms", "--check-timeout", "2s")
	h.Serve()
	cli := func(args ...string) string {
		out, _ := s.Exec([]string{"DONA_HOST=" + h.GRPC}, s.Program("dona"), args...)
		return out
	}
	await := func(want string, present bool, command ...string) {
		t.Helper()
		systest.Eventually(t, func() error {
			if out := cli(command...); strings.Contains(out, want) != present || strings.Contains(out, "planted") {
				return fmt.Errorf("want %q (%v) in %s", want, present, out)
			}
			return nil
		})
	}
	ip, port, _ := net.SplitHostPort(redis.Address)
	_, unused, _ := net.SplitHostPort(s.Address())
	_, err := workload.Client(t, h.GRPC).Register(t.Context(), dona.OwnEndpoint{Service: "cache", ID: "a", Variant: "v1", Address: net.JoinHostPort(ip, unused), Labels: map[string]string{"admin": port}})
	systest.Must(t, err)
	t.Log(cli("policy", "set", "cache", "--probe", "tcp", "--probe-config", `{"port_label":"admin","send":"AUTH {{password}}\r\nQUIT\r\n","password":"secret:redis","expect":"+OK\r\n+OK"}`))
	rotate := func(name string) {
		t.Helper()
		await("without the expected text", true, "status", "cache", "--json")
		mount(name, systest.RedisPassword+"\n")
		await("STATE_AVAILABLE", true, "status", "cache", "--json")
		mount(name, "")
		await(name+" is empty", true, "store", "info")
		await("STATE_AVAILABLE", true, "status", "cache", "--json")
		mount(name, systest.RedisPassword)
		await(name, false, "store", "info")
	}
	rotate("host-secret")
	config := s.Write("checker.yaml", "controlPlane: {tls: {mode: disabled}}\n"+settings("checker-secret"))
	c := s.Start("checker", nil, s.Program("proxy-checker"), "-control-plane", h.GRPC, "-checker-id", "paris", "-instance-id", "1", "-config", config)
	rotate("checker-secret")
	if logs := h.Output() + c.Output(); strings.Contains(logs, "planted") {
		t.Error("a secret is in a log")
	}
}
