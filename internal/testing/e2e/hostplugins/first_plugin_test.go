package hostplugins

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// A script runs the test binary as a probe that reads the body of a response, which saves a build.
func init() {
	if os.Getenv("STOCK_PROBE") != "" {
		plugin.Serve(plugin.Probe("in-stock", "1.0.0", checkStock))
	}
}

func checkStock(ctx context.Context, req *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+req.GetEndpointAddress(), nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if string(body) == "sold out" {
		return &pluginv1.CheckReply{
			Result: controlplanev1.HealthObservation_RESULT_FAILURE, ErrorClass: controlplanev1.ErrorClass_ERROR_CLASS_PROTOCOL, Detail: "sold out",
		}, err
	}
	return &pluginv1.CheckReply{Result: controlplanev1.HealthObservation_RESULT_SUCCESS}, err
}

func stockProbeScript(t *testing.T) []byte {
	exe, err := os.Executable()
	systest.Must(t, err)
	return fmt.Appendf(nil, "#!/bin/sh\nSTOCK_PROBE=1 exec %q \"$@\"\n", exe)
}

// The first plugin of a new cluster ejects an endpoint on two hosts with mTLS. It requires no
// restart, no key option and no setting for plugins beyond what dona-host init generated.
func TestFirstProbeOfANewCluster(t *testing.T) {
	systest.Long(t)
	s := systest.New(t, systest.Programs(t))
	c := s.StartCluster("checks: {interval: 1s}\n", "a", "b")
	if _, err := os.Lstat(s.Path("b/admin/plugin-signing.key")); err == nil {
		t.Error("the second host created a key of its own")
	}
	if key, err := filepath.EvalSymlinks(s.Path("a/admin/plugin-signing.key")); err != nil {
		t.Fatal(err)
	} else if os.Geteuid() == 0 && strings.HasPrefix(key, s.Path("a")) {
		t.Errorf("root's key is in the host's directory: %s", key)
	}

	var soldOut atomic.Bool
	identity := c.Enroll("web", "svc/web")
	var addresses []string
	for i, h := range c.Hosts {
		shop := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if i == 1 && soldOut.Load() {
				_, _ = io.WriteString(w, "sold out")
			}
		}))
		t.Cleanup(shop.Close)
		address := shop.Listener.Addr().String()
		addresses = append(addresses, address)
		s.Start("register-"+h.Name, nil, s.Program("dona"), "register", "web", "--address", address, "--variant", "v1", "--host", h.GRPC, "--identity", identity)
	}
	awaitRouted := func(want ...string) {
		t.Helper()
		for _, h := range c.Hosts {
			systest.Eventually(t, func() error { return checkRouted(t.Context(), h, want) })
		}
	}
	awaitRouted(addresses...)

	systest.Must(t, os.WriteFile(s.Path("in-stock"), stockProbeScript(t), 0o755))
	bothHosts := regexp.MustCompile(`(host/\S+ +ok +1.0.0.*\n){2}`)
	systest.Eventually(t, func() error {
		out, err := c.Dona("plugin cluster install in-stock")
		if err == nil && !bothHosts.Match(out) { // the hosts have not seen each other yet
			err = fmt.Errorf("not on both hosts:\n%s", out)
		}
		return err
	})
	c.MustDona("policy set web --probe in-stock")
	soldOut.Store(true)
	awaitRouted(addresses[0])
	soldOut.Store(false)
	awaitRouted(addresses...)
	if out := c.MustDona("plugin reload probe/in-stock"); !bothHosts.Match(out) {
		t.Errorf("a host lost the key when it read its settings again:\n%s", out)
	}
}

func checkRouted(ctx context.Context, h *systest.Host, want []string) error {
	routed := map[string]bool{}
	for _, e := range workload.Status(ctx, donav1.NewControlPlaneClient(h.Conn), "web").GetConfig().GetEndpoints() {
		if e.GetLbWeight() > 0 {
			routed[e.GetAddress()] = true
		}
	}
	ok := len(routed) == len(want)
	for _, address := range want {
		ok = ok && routed[address]
	}
	if !ok {
		return fmt.Errorf("%s routes to %v, want %v", h.Name, routed, want)
	}
	return nil
}

// A host that joins without the public key trusts none, and init creates no key for an existing cluster.
func TestInitCreatesAKeyOnlyForANewCluster(t *testing.T) {
	systest.Long(t)
	s := systest.New(t, systest.Programs(t))
	c := s.StartCluster("", "a")
	systest.Must(t, os.Remove(s.Path("a/data/ca/plugin-signing.pub"))) // a cluster need not have one
	store := []string{"--store", "redis://" + c.Redis.Address, "--redis-password-file", s.Path("a.password")}
	out, err := s.Run(s.Program("dona-host"), append([]string{"init", "b", "--join", "a/data"}, store...)...)
	if err != nil || !strings.Contains(string(out), "also copy their public signing keys") {
		t.Errorf("%v\n%s", err, out)
	}

	_, err = s.Run(s.Program("dona"), "plugin", "cluster", "keygen", "own.key")
	systest.Must(t, err)
	_, err = s.Run(s.Program("dona-host"), "init", "own", "--plugin-public-key", "own.key.pub")
	systest.Must(t, err)
	if _, err := os.Lstat(s.Path("own/admin/plugin-signing.key")); err == nil {
		t.Error("the directory has a link, although it was given a key")
	}
	given, _ := os.ReadFile(s.Path("own.key.pub"))
	if trusted, err := os.ReadFile(s.Path("own/data/ca/plugin-signing.pub")); err != nil || string(trusted) != string(given) {
		t.Errorf("the host trusts %q: %v", trusted, err)
	}
	for _, name := range []string{"b/data/ca/plugin-signing.pub", "b/admin/plugin-signing.key", "own/admin/plugin-signing.key"} {
		if _, err := os.Lstat(s.Path(name)); err == nil {
			t.Errorf("init created %s", name)
		}
	}
}

// A development host runs what is copied to the directory that it prints.
func TestDevelopmentHostRunsACopiedFile(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	h.Serve()
	dir, err := filepath.EvalSymlinks(filepath.Join(h.DataDir, "plugins"))
	systest.Must(t, err)
	systest.Until(t, "the directory's path", func() bool { return strings.Contains(h.Output(), dir) })
	systest.Must(t, os.WriteFile(filepath.Join(dir, "in-stock"), stockProbeScript(t), 0o755))
	conn := h.Dial()
	systest.Until(t, "the plugin", func() bool { return workload.Plugin(t, conn, "probe", "in-stock").GetState() == "ready" })
}

// Any other host prints a command that pins the file, and that works in a shell.
func TestPrintedCommandPinsACopiedFile(t *testing.T) {
	systest.Long(t)
	s := systest.New(t, systest.Programs(t))
	h := s.StartClusterOn(nil, "", "it's a host").Hosts[0]
	dir := s.Path(h.Name, "plugins")
	systest.Must(t, os.WriteFile(filepath.Join(dir, "in-stock"), stockProbeScript(t), 0o755))
	var command string
	systest.Until(t, "the file to be listed", func() bool {
		_, command, _ = strings.Cut(workload.Plugin(t, h.Conn, "unknown", "in-stock").GetReason(), "not installed; review the file, then run: ")
		return command != ""
	})
	if out, code := s.Exec([]string{"PATH=" + s.Program("") + ":" + os.Getenv("PATH")}, "/bin/sh", "-c", command); code != 0 {
		t.Fatalf("%s: exit code %d\n%s", command, code, out)
	}
	systest.Until(t, "the pinned plugin", func() bool { return workload.Plugin(t, h.Conn, "probe", "in-stock") != nil })
	_, err := donav1.NewControlPlaneClient(h.Conn).SetServicePolicy(t.Context(), &donav1.SetServicePolicyRequest{Service: "web", Probe: "in-stock"})
	systest.Must(t, err)
	if code := h.StopWith(syscall.SIGTERM); code != 0 {
		t.Errorf("exit code %d", code)
	}
}
