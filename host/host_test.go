package host_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/dodona-project/dodona/builtin"
	"github.com/dodona-project/dodona/host"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/internal/process/loopback"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// TestMain lets more tests run at once than there are processors: most of their time
// they wait.
func TestMain(m *testing.M) {
	builtin.Dispatch()                 // the host starts this program again as its plugins
	_ = flag.Set("test.parallel", "8") // the command line wins
	// Here, as tests that run beside one another have one environment.
	_ = os.Setenv(secretVariable, "dan:"+planted+"-of-env")
	goleak.VerifyTestMain(m)
}

// running is a host in this process, with real plugin processes.
type running struct {
	t              *testing.T
	dir            string
	grpc, http     string
	ops, bootstrap string // empty if the host has no such listener
	stop           func() error
	log            *bytes.Buffer // of all levels
	host           *host.Host
}

// start starts one; flags are added to what every one of these hosts is told.
func start(t *testing.T, flags map[string]string) *running {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "data")
	all := map[string]string{"dev": "true", "data-dir": dir, "grpc-listen": "127.0.0.1:0", "http-listen": "127.0.0.1:0"}
	maps.Copy(all, flags)
	if _, set := all["bootstrap-listen"]; !set && all["dev"] == "false" && all["grpc-plaintext"] == "" {
		all["bootstrap-listen"] = "127.0.0.1:0" // its default is one port for everybody on this machine
	}
	dir = all["data-dir"]
	c, err := config.Load("", nil, all)
	check(t, err)
	log := &bytes.Buffer{}
	h, err := host.New(c, hclog.New(&hclog.LoggerOptions{Output: log, Level: hclog.Trace}))
	check(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- h.Run(ctx) }()
	r := &running{t: t, dir: dir, log: log, host: h}
	stopped := false
	r.stop = func() error {
		if stopped {
			return nil
		}
		stopped = true
		cancel()
		select {
		case err := <-done:
			return err
		case <-time.After(patience):
			return fmt.Errorf("the host did not stop")
		}
	}
	t.Cleanup(func() {
		if err := r.stop(); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			t.Logf("the host's log:\n%s", log)
		}
	})
	testwait.Until(t, "host.json", func() bool {
		select {
		case err := <-done:
			stopped = true
			t.Fatalf("the host ended at its start: %v\n%s", err, log)
		default:
		}
		text, err := os.ReadFile(filepath.Join(dir, "host.json"))
		var where struct {
			GRPC, HTTP, Ops, Bootstrap string
			PID                        int
		}
		if err != nil || json.Unmarshal(text, &where) != nil || where.PID != os.Getpid() {
			return false
		}
		r.grpc, r.http, r.ops, r.bootstrap = where.GRPC, where.HTTP, where.Ops, where.Bootstrap
		return true
	})
	return r
}

// patience is how long is waited for what has to happen: the tests of this package run
// beside one another, and others beside them.
const patience = 2 * time.Minute

// connect opens a gRPC connection that is closed when the test ends.
func (r *running) connect(creds credentials.TransportCredentials) *grpc.ClientConn {
	r.t.Helper()
	conn, err := grpc.NewClient(r.grpc, grpc.WithTransportCredentials(creds))
	check(r.t, err)
	r.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// dial connects without TLS.
func (r *running) dial() *grpc.ClientConn { return r.connect(insecure.NewCredentials()) }

func (r *running) clients() (donav1.HostAdminClient, donav1.ControlPlaneClient) {
	conn := r.dial()
	return donav1.NewHostAdminClient(conn), donav1.NewControlPlaneClient(conn)
}

func (r *running) waitReady() {
	r.t.Helper()
	testwait.Until(r.t, "/readyz", func() bool { code, _ := r.get("/readyz"); return code == 200 })
}

// unusedAddress returns a loopback address that is reserved for this test and rejects connections.
func unusedAddress(t *testing.T) string {
	t.Helper()
	address, err := loopback.Free()
	check(t, err)
	return address
}

func (r *running) get(path string) (code int, body string) {
	return httpGet(r.t, nil, "http://"+r.http+path)
}

// httpGet sends a request on a new connection. If that fails, it returns 0 and the error.
func httpGet(t *testing.T, config *tls.Config, url string) (code int, body string) {
	t.Helper()
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}, Timeout: patience}
	resp, err := client.Get(url)
	if err != nil {
		return 0, err.Error()
	}
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(resp.Body)
	check(t, err)
	return resp.StatusCode, string(text)
}

// TestHost starts a host, uses each part of it, and compares what it exports
// with the page of metrics.
func TestHost(t *testing.T) {
	t.Parallel()
	r := start(t, map[string]string{"bootstrap-listen": "127.0.0.1:0"})
	if code, _ := r.get("/healthz"); code != 200 {
		t.Errorf("/healthz answers %d", code)
	}
	r.waitReady()
	conn := r.dial()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	health, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
	if err != nil || health.Status != grpc_health_v1.HealthCheckResponse_SERVING {
		t.Errorf("health: %v, %v", health, err)
	}
	use(ctx, t, conn)

	_, text := r.get("/metrics")
	checkMetricsPage(t, host.Metrics(r.host), text)
	if err := r.stop(); err != nil {
		t.Error(err)
	}
	if ctx.Err() != nil {
		t.Error("the host stopped only after its client's streams had timed out")
	}
	if _, err := os.Stat(filepath.Join(r.dir, "host.json")); !os.IsNotExist(err) {
		t.Errorf("host.json after the stop: %v", err)
	}
}

// use makes the host do a bit of everything, so that every metric has a value.
func use(ctx context.Context, t *testing.T, conn *grpc.ClientConn) {
	t.Helper()
	client := donav1.NewControlPlaneClient(conn)
	reg, err := client.RegisterEndpoint(ctx)
	check(t, err)
	check(t, reg.Send(&donav1.EndpointHeartbeat{Service: "web", EndpointId: "a", Address: "127.0.0.1:80", Variant: "v1", Region: "eu"}))
	_, err = reg.Header()
	check(t, err)
	check(t, reg.Send(&donav1.EndpointHeartbeat{Sequence: 1}))
	watch, err := client.WatchConfig(ctx, &donav1.WatchConfigRequest{Service: "web"})
	check(t, err)
	for f := (*donav1.ConfigSnapshot)(nil); f.GetPlan().GetStrategy() == ""; {
		f, err = watch.Recv()
		check(t, err)
	}
	_, err = client.SetFlag(ctx, &donav1.SetFlagRequest{Rule: &donav1.FlagRule{Service: "web", Flag: "f"}})
	check(t, err)
	_, err = client.StartRollout(ctx, &donav1.StartRolloutRequest{Service: "web", CanaryVariant: "v2", StableVariant: "v1", Steps: []uint32{50, 100}, StepSeconds: 60, MinRequests: 1,
		Analysis: []*donav1.AnalysisQuery{{Name: "up", PrometheusUrl: "http://" + unusedAddress(t), Query: "up", MaxValue: 1}}})
	check(t, err)
	canary, err := client.RegisterEndpoint(ctx)
	check(t, err)
	check(t, canary.Send(&donav1.EndpointHeartbeat{Service: "web", EndpointId: "c", Address: "127.0.0.1:81", Variant: "v2", Region: "eu"}))
	_, err = client.ReportStats(ctx, &donav1.StatsBatch{ReporterId: "r", Sequence: 1, Calls: []*donav1.CallOutcome{
		{Service: "web", Variant: "v1", EndpointId: "a", Success: true, UnixMs: time.Now().UnixMilli()}}})
	check(t, err)
	testwait.Until(t, "a measurement", func() bool {
		s, err := client.GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"})
		return err == nil && len(s.GetRollout().GetAnalysis()) > 0 && s.Rollout.Analysis[0].CheckedUnix > 0
	})
	_, err = canary.CloseAndRecv()
	check(t, err)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
