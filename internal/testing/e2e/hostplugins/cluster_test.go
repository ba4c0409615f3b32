package hostplugins

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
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
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// loggingProbe connects to nothing and writes its version to $CHECK_LOG. It rejects a
// configuration whose mode is that version.
type loggingProbe struct{ version string }

func (p loggingProbe) Configure(_ context.Context, c struct {
	Mode string `json:"mode,omitempty"`
}) error {
	if c.Mode == p.version {
		return errors.New("unsupported mode")
	}
	return nil
}

func (p loggingProbe) Check(context.Context, *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
	if log := os.Getenv("CHECK_LOG"); log != "" {
		if err := os.WriteFile(log, []byte(p.version), 0o600); err != nil {
			return nil, err
		}
	}
	return &pluginv1.CheckReply{Result: controlplanev1.HealthObservation_RESULT_SUCCESS}, nil
}

// A script runs the test binary as the probe, which saves a build.
func init() {
	if version := os.Getenv("CLUSTER_PROBE_VERSION"); version != "" {
		plugin.Serve(plugin.ProbeOf("my-probe", version, loggingProbe{version}))
	}
}

// Plugins are installed, upgraded and rolled back on two mTLS hosts and a checker during a
// rollout, with no failed call. A third host gets them although the uploading host is gone.
func TestClusterPlugins(t *testing.T) {
	systest.Long(t)
	s := systest.New(t, systest.Programs(t))
	_, err := s.Run(s.Program("dona"), "plugin", "cluster", "keygen", "signing.key")
	systest.Must(t, err)
	keys := "signing_keys_file: " + s.Path("signing.key.pub")
	c := s.StartCluster("plugins: {"+keys+"}\n", "a", "b")
	a, b := c.Hosts[0], c.Hosts[1]
	checkerAdmin := s.Address()
	s.Start("checker", nil, s.Program("proxy-checker"), "-control-plane", a.GRPC+","+b.GRPC, "-auto-identity", "-admin-listen", checkerAdmin, "-config",
		s.Write("checker.yaml", fmt.Sprintf("controlPlane: {checkerTLS: {cert: %[1]s/cert.pem, key: %[1]s/key.pem, ca: %[1]s/bundle.pem}}\nplugins: {%s, probe: {my-probe: {env: {CHECK_LOG: %s}}}}\n",
			c.Enroll("checker", "prod/checker/paris"), keys, s.Path("checks"))))

	env := []string{"DONA_HOST=" + a.GRPC, "DONA_IDENTITY=" + c.Admin, "DONA_PLUGIN_KEY=" + s.Path("signing.key")}
	try := func(wantCode int, command string, patterns ...string) error {
		out, code := s.Exec(env, s.Program("dona"), strings.Fields(command)...)
		for _, pattern := range append(patterns, "") {
			if code != wantCode || !regexp.MustCompile(pattern).MatchString(out) {
				return fmt.Errorf("dona %s: want exit code %d and %q, got %d:\n%s", command, wantCode, pattern, code, out)
			}
		}
		t.Logf("dona %s\n%s", command, out)
		return nil
	}
	dona := func(wantCode int, command string, patterns ...string) {
		t.Helper()
		systest.Must(t, try(wantCode, command, patterns...))
	}
	await := func(wantCode int, command string, patterns ...string) {
		t.Helper()
		systest.Eventually(t, func() error { return try(wantCode, command, patterns...) })
	}
	bothHosts := func(state string) string { return `(host/\S+ +` + state + `.*\n){2}` }
	await(0, "plugin reload probe/tcp", bothHosts("ok"), "checker/paris +ok")

	web, err := svidfile.Open(c.Enroll("web", "svc/web"), svidfile.Options{})
	systest.Must(t, err)
	defer web.Close()
	app, operator := donav1.NewControlPlaneClient(b.DialTLS(identity.ClientTLS(web))), donav1.NewControlPlaneClient(b.Conn)
	workload.StartFleet(t.Context(), t, app, "v1", 1)
	workload.StartFleet(t.Context(), t, app, "v2", 1)
	workload.ReportCalls(t, app, new(atomic.Bool))
	status := func() *donav1.StatusReply { return workload.Status(t.Context(), operator, "web") }
	systest.Until(t, "the endpoints", func() bool { return len(status().GetConfig().GetEndpoints()) == 2 })
	rollOut := func(queries ...*donav1.AnalysisQuery) {
		// workload.StartRollout would mistake the previous rollout for the result of a failed call.
		workload.Retry(t, "StartRollout", func(ctx context.Context) error {
			_, err := operator.StartRollout(ctx, &donav1.StartRolloutRequest{Service: "web", CanaryVariant: "v2", StableVariant: "v1", Supersede: true,
				Steps: []uint32{50, 100}, StepSeconds: 3600, MaxErrorPercent: 100, MinRequests: 1, Analysis: queries})
			return err
		})
	}
	rollOut()

	// From a scaffolded directory to every host in two commands.
	root, err := filepath.Abs("../../../..")
	systest.Must(t, err)
	dona(0, "plugin new analysis my-check --module-dir "+root)
	build := func() {
		t.Helper()
		if out, err := exec.Command("go", "-C", s.Path("my-check"), "build", "-o", "bin/my-check", ".").CombinedOutput(); err != nil {
			t.Fatalf("go build: %v\n%s", err, out)
		}
	}
	build()
	dona(0, "plugin cluster install my-check/bin/my-check", "analysis/my-check 0.1.0 is pinned", bothHosts("ok +0.1.0"))
	dona(0, "plugin cluster install --exec smoke "+s.Write("smoke.sh", "#!/bin/sh\necho \"$1\"\n")+" -- smoke-{{canary}}", bothHosts("ok"))
	rollOut(&donav1.AnalysisQuery{Name: "latency", Provider: "my-check", MaxValue: 0.5}, &donav1.AnalysisQuery{Name: "smoke", Provider: "exec", NoMaxValue: true})
	await(0, "rollout status web", "PASS.*smoke-v2|smoke-v2.*PASS")
	serving := func(version string, hosts ...*systest.Host) {
		t.Helper()
		since := workload.Analysis(status()).GetCheckedUnix()
		systest.Until(t, "a new measurement", func() bool {
			m := workload.Analysis(status())
			return m.GetVerdict() == donav1.Verdict_VERDICT_PASS && m.GetCheckedUnix() > since
		})
		for _, h := range hosts {
			systest.Eventually(t, func() error {
				p := workload.Plugin(t, h.Conn, "analysis", "my-check")
				if p.GetFailedCalls()+p.GetExits() > 0 {
					t.Fatalf("%s: %v", h.Name, p)
				} else if p.GetVersion() != version || p.GetPid() == 0 {
					return fmt.Errorf("%s runs %v: want %s", h.Name, p, version)
				}
				return nil
			})
		}
	}
	serving("0.1.0", a, b)

	dona(1, "plugin cluster install --as analysis/my-check@0.2.0 "+s.Write("broken", "#!/bin/sh\necho panic: broken >&2\nexit 2\n"),
		"0.2.0 was rejected", bothHosts("failed.*panic: broken"))
	serving("0.1.0", a, b)
	source, err := os.ReadFile(s.Path("my-check", "main.go"))
	systest.Must(t, err)
	s.Write("my-check/main.go", strings.Replace(string(source), "0.1.0", "0.3.0", 1))
	build()
	dona(0, "plugin cluster install my-check/bin/my-check", bothHosts("ok +0.3.0"))
	serving("0.3.0", a, b)
	dona(0, "plugin cluster rollback my-check", bothHosts("ok +0.1.0"))
	serving("0.1.0", a, b)
	dona(1, "plugin cluster remove my-check", "used by the query latency in the rollout of service web")

	// A probe in a script directory also reaches the checker.
	exe, err := os.Executable()
	systest.Must(t, err)
	systest.Must(t, os.Mkdir(s.Path("my-probe"), 0o755))
	s.Write("my-probe/my-probe", fmt.Sprintf("#!/bin/sh\nCLUSTER_PROBE_VERSION=$(cat \"${0%%/*}/version\") exec %q \"$@\"\n", exe))
	installProbe := func(version string, wantCode int, result string) {
		t.Helper()
		s.Write("my-probe/version", version)
		dona(wantCode, "plugin cluster install my-probe", bothHosts(result), "checker/paris +"+result)
	}
	checking := func(version string) {
		t.Helper()
		systest.Until(t, "a check by "+version, func() bool { text, _ := os.ReadFile(s.Path("checks")); return string(text) == version })
	}
	installProbe("1.0.0", 0, "ok +1.0.0")
	dona(0, `policy set web --probe my-probe --probe-config {"mode":"2.0.0"}`)
	checking("1.0.0")
	installProbe("2.0.0", 1, "failed.*policy of service web.*unsupported mode")
	installProbe("3.0.0", 0, "ok +3.0.0")
	checking("3.0.0")
	dona(0, "plugin cluster rollback my-probe", "checker/paris +ok +1.0.0")
	checking("1.0.0")
	_, metrics := systest.Get("http://" + checkerAdmin + "/metrics")
	for _, m := range regexp.MustCompile(`(?m)^dona_plugin_call_seconds_count.*my-probe.*$`).FindAllString(metrics, -1) {
		if !strings.Contains(m, `"ok"`) && !strings.HasSuffix(m, " 0") {
			t.Errorf("failed calls on the checker: %s", m)
		}
	}
	if !strings.Contains(metrics, "dona_plugin_call_seconds_count") {
		t.Errorf("no calls in the checker's metrics:\n%s", metrics)
	}
	serving("0.1.0", a, b)

	systest.Must(t, os.RemoveAll(s.Path("my-check")))
	a.StopWith(syscall.SIGTERM)
	late := c.AddHost("late", "plugins: {"+keys+"}\n")
	env[0] = "DONA_HOST=" + late.GRPC
	await(0, "plugin list", `(my-check +analysis +0.1.0 +0.3.0 +host/\S+ +ok +0.1.0.*\n){2}`, `(my-probe +probe +1.0.0 +3.0.0 +\S+ +ok.*\n){3}`)
	serving("0.1.0", b, late)

	// A full disk leaves the running version in place.
	systest.Must(t, b.SetDiskFull(true))
	dona(1, "plugin cluster install --as analysis/my-check@0.4.0 "+s.Write("next", "#!/bin/sh\n"), "rejected", `host/\S+ +failed.*file too large`)
	systest.Must(t, b.SetDiskFull(false))
	serving("0.1.0", b, late)
	if r := status().GetRollout(); r.GetState() != donav1.RolloutStatus_STATE_PROGRESSING {
		t.Errorf("the rollout is %v", r)
	}
	dona(0, "store check")

	// A reload reaches every host and reports each. Removing a key stops what it signed.
	config, err := os.ReadFile(b.Config)
	systest.Must(t, err)
	systest.Must(t, os.WriteFile(b.Config, append(config, "invalid: true\n"...), 0o600))
	dona(1, "plugin reload my-check", `host/\S+ +ok +0.1.0`, `host/\S+ +failed.*keeping the previous plugin settings`, "1 of 2 members did not confirm")
	systest.Must(t, os.WriteFile(b.Config, []byte(strings.Replace(string(config), keys, "", 1)), 0o600))
	b.Signal(syscall.SIGHUP)
	await(0, "store info", `host/\S+ does not run the pinned version \(0.1.0\) of cluster plugin my-check: signing key`)
	if p := workload.Plugin(t, b.Conn, "analysis", "my-check"); p != nil {
		t.Errorf("without the key, %s has %v", b.Name, p)
	}
	dona(1, "plugin reload my-check --host "+b.GRPC, "stopped until their key is in")
	systest.Must(t, os.WriteFile(b.Config, config, 0o600))
	dona(0, "plugin reload my-check --host "+b.GRPC, bothHosts("ok")) // its process starts on first use
	await(0, "plugin list", `(my-check +analysis +0.1.0 +0.3.0 +host/\S+ +ok +0.1.0.*\n){2}`)
}
