package checker

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/plugins/lock"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// A checker uses the proxies' credentials without exposing them in its log or metrics,
// and exits cleanly on SIGTERM.
func TestChecker(t *testing.T) {
	systest.Long(t)
	secrets := t.TempDir()
	systest.Must(t, os.WriteFile(filepath.Join(secrets, "dc"), []byte("ada:planted-password\n"), 0o600))
	p := startPool(t, "--pool-secrets-dir", secrets)
	c := p.startChecker("paris")
	systest.Until(t, "the admin listener", func() bool { code, _ := c.get("/healthz"); return code == http.StatusOK })
	if c.ready() {
		t.Error("the checker is ready with nothing to check")
	}
	p.publish(startProxies(t, 6, proxytest.Options{Username: "ada", Password: "planted-password"}), `secretRef: "file:dc"`)
	systest.Until(t, "readiness", c.ready)
	p.await(6, "AVAILABLE")
	// The host also checks a proxy itself, so only the checker's own results show that it works.
	systest.Until(t, "reports of successes, without a failure", func() bool {
		succeeded := c.positive(`checks_total{result="success"}`) && c.metric(`checks_total{result="failure"}`) == "0"
		return succeeded && c.positive("observations_reported_total")
	})
	if _, metrics := c.get("/metrics"); strings.Contains(metrics+c.Output(), "planted") {
		t.Error("a secret is in the metrics or the log")
	}
	if code := c.StopWith(syscall.SIGTERM); code != 0 {
		t.Errorf("exit code %d", code)
	}
	if code, _ := c.get("/metrics"); code != 0 {
		t.Error("the admin listener is still open")
	}
}

// The tasks of a killed checker are reassigned when their leases expire.
func TestCheckerKilled(t *testing.T) {
	systest.Long(t)
	p := startPool(t)
	c := p.startChecker("paris")
	// The proxies are slow, so that checks are in flight at the kill.
	p.publish(startProxies(t, 4, proxytest.Options{Talk: func(conn net.Conn) { _, _ = conn.Read(make([]byte, 1)); time.Sleep(time.Second) }}), "")
	systest.Until(t, "a running check", func() bool { return c.positive("checks_running") })
	c.Kill()
	killed := time.Now()
	systest.Until(t, "a later check of every proxy", func() bool {
		all := p.proxies("")
		return len(all) == 4 && !slices.ContainsFunc(all, func(s *controlplanev1.ProxyStatus) bool { return !s.LastCheckedAt.AsTime().After(killed) })
	})
}

// A probe plugin that is installed while the checker runs is used without a restart.
func TestNewProbe(t *testing.T) {
	systest.Long(t)
	p, dir := startPool(t), t.TempDir()
	c := p.startChecker("paris", "-plugin-dir", dir)
	p.publish(startProxies(t, 3, proxytest.Options{Status: 500}), "check: {probe: "+newProbe+"}")
	systest.Until(t, "readiness", c.ready)
	p.await(3, "NEW")
	exe, err := os.ReadFile(os.Args[0])
	systest.Must(t, err)
	platform := runtime.GOOS + "_" + runtime.GOARCH
	installed := filepath.Join(dir, newProbe, "1.0.0", platform)
	systest.Must(t, os.MkdirAll(installed, 0o755))
	systest.Must(t, os.WriteFile(filepath.Join(installed, "part"), exe, 0o755))
	systest.Must(t, os.Rename(filepath.Join(installed, "part"), filepath.Join(installed, newProbe)))
	systest.Must(t, lock.Write(filepath.Join(dir, lock.Name), new(lock.Lock).With(lock.Entry{Name: newProbe, Version: "1.0.0", Kind: "probe",
		Platforms: map[string]string{platform: fmt.Sprintf("sha256:%x", sha256.Sum256(exe))}})))
	p.await(3, "AVAILABLE")
	if exited, how := c.Exited(); exited {
		t.Errorf("the checker exited: %s", how)
	}
}

// reportFailures registers a checker that reports a timeout for every task, until its
// stream ends. It passes the proxy ID of each accepted report to reported.
func reportFailures(ctx context.Context, api controlplanev1.CheckerControlPlaneClient, reported func(string)) {
	const id = "faulty"
	if _, err := api.RegisterChecker(ctx, &controlplanev1.RegisterCheckerRequest{
		CheckerId: id, InstanceId: id, Levels: []controlplanev1.CheckLevel{controlplanev1.CheckLevel_CHECK_LEVEL_BASIC}, MaxInFlight: 256,
		SupportedProtocolVersion: 1, Probes: []*controlplanev1.ProbePlugin{{Name: "proxy"}},
	}); err != nil {
		return
	}
	stream, err := api.StreamCheckTasks(ctx, &controlplanev1.StreamCheckTasksRequest{CheckerId: id, InstanceId: id, MaxInFlight: 256})
	if err != nil {
		return
	}
	for task, err := stream.Recv(); err == nil; task, err = stream.Recv() {
		if _, err := api.ReportObservations(ctx, &controlplanev1.ReportObservationsRequest{CheckerId: id, Observations: []*controlplanev1.HealthObservation{{
			TaskId: task.TaskId, LeaseToken: task.LeaseToken, ProxyId: task.ProxyId, Level: task.Level,
			Result: controlplanev1.HealthObservation_RESULT_FAILURE, ErrorClass: controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT,
		}}}); err == nil {
			reported(task.ProxyId)
		}
	}
}

// Unless another checker agrees, one checker can make at most half of an upstream
// suspect and no proxy unhealthy. All proxies recover when it stops.
func TestOneCheckerSaysAllDown(t *testing.T) {
	systest.Long(t)
	p := startPool(t)
	c := p.startChecker("honest")
	p.publish(startProxies(t, 8, proxytest.Options{}), "")
	p.await(8, "AVAILABLE")

	api := controlplanev1.NewCheckerControlPlaneClient(p.Dial())
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var faulty sync.WaitGroup
	var reportedAll atomic.Bool
	faulty.Go(func() {
		for seen := map[string]bool{}; backoff.Sleep(ctx, 50*time.Millisecond) == nil; {
			reportFailures(ctx, api, func(id string) { seen[id] = true; reportedAll.Store(len(seen) == 8) })
		}
	})
	systest.Until(t, "a false report on every proxy", reportedAll.Load)
	for end := time.Now().Add(6 * time.Second); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if unhealthy, suspect := len(p.proxies("UNHEALTHY")), len(p.proxies("SUSPECT")); unhealthy > 0 || suspect > 4 {
			t.Fatalf("one checker made %d of 8 proxies unhealthy and %d suspect", unhealthy, suspect)
		}
	}
	stop()
	faulty.Wait()
	p.await(8, "AVAILABLE")
	if !c.ready() {
		t.Error("the honest checker is not ready")
	}
}
