package recipes

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/internal/process/loopback"
	"github.com/dodona-project/dodona/internal/process/spawn"
)

var realServers = []string{"Prometheus", "VictoriaMetrics", "InfluxDB"}

func freeAddress(t *testing.T) string {
	address, err := loopback.Free()
	must(t, err)
	return address
}

// run starts a server and waits until ready returns a success status.
func run(t *testing.T, ready, program string, args ...string) {
	if testing.Short() {
		t.Skip("long test")
	}
	path, err := exec.LookPath(program)
	if err != nil {
		t.Skip("missing tool: " + program)
	}
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	must(t, err)
	spawner := spawn.New(nil)
	t.Cleanup(func() { spawner.KillAll(); spawner.Close() })
	_, err = spawner.Start(program, path, args, nil, log)
	must(t, err)
	testwait.Eventually(t, func() error {
		if err := send(http.MethodGet, ready, ""); err != nil {
			return fmt.Errorf("%w\n%s", err, spawn.Tail(log.Name()))
		}
		return nil
	})
}

func send(method, url, body string) error {
	req, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := (&http.Client{Timeout: time.Minute}).Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("%s: %s", resp.Status, text)
	}
	return err
}

func startPrometheus(t *testing.T, target *httptest.Server) (url string) {
	address, file := freeAddress(t), filepath.Join(t.TempDir(), "prometheus.yml")
	// The interval is that of the configuration which Prometheus ships.
	must(t, os.WriteFile(file, fmt.Appendf(nil, "scrape_configs: [{job_name: app, scrape_interval: 15s, static_configs: [{targets: [%q]}]}]", target.Listener.Addr()), 0o600))
	run(t, "http://"+address+"/-/ready", "prometheus", "--web.listen-address="+address, "--config.file="+file, "--storage.tsdb.path="+t.TempDir())
	return "http://" + address
}

func startVictoriaMetrics(t *testing.T) (url string) {
	address := freeAddress(t)
	base := "http://" + address
	run(t, base+"/health", "victoria-metrics", "-httpListenAddr="+address, "-storageDataPath="+t.TempDir(), "-memory.allowedBytes=128MB")
	return base
}

const exposition = "error_ratio{variant=%q,pod=%q} %v"

func TestPrometheus(t *testing.T) {
	t.Parallel()
	var app application
	target := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, app.samples(exposition)) }))
	defer target.Close()
	r := start(t, "Prometheus", startPrometheus(t, target), nil)
	testwait.Eventually(t, func() error { return r.check("good", "PASS 0.01 0 of 2 series") })
	r.rollOut(&app)
}

func TestVictoriaMetrics(t *testing.T) {
	t.Parallel()
	base := startVictoriaMetrics(t)
	var app application
	app.push(t, base+"/api/v1/import/prometheus", exposition)
	r := start(t, "VictoriaMetrics", base, nil)
	r.rollOut(&app)
	testwait.Eventually(t, func() error { return r.check("bad", "BREACH 0.9 1 of 2 series") })
	testwait.Eventually(t, func() error { return r.check("good", "PASS 0.01 0 of 2 series") })
	r.expect("idle", "MISSING 0 no series")
	for _, r.query.Query = range []string{"sum(", "typo(a)", `a{b=~"("}`} {
		r.expectRejection("good", "invalid query")
	}
}

func TestInfluxDB(t *testing.T) {
	t.Parallel()
	address, dir := freeAddress(t), t.TempDir()
	base, file := "http://"+address, filepath.Join(dir, "influxdb.conf")
	must(t, os.WriteFile(file, fmt.Appendf(nil, `reporting-enabled = false # Debian's name for the next setting
reporting-disabled = true
bind-address = %q
[meta]
dir = "%[3]s/meta"
[data]
dir = "%[3]s/data"
wal-dir = "%[3]s/wal"
[monitor]
store-enabled = false
[http]
bind-address = %[2]q
auth-enabled = true
`, freeAddress(t), address, dir), 0o600))
	run(t, base+"/ping", "influxd", "run", "-config", file)
	login := "?db=shop&u=dona&p=" + secret("influx-password")
	for _, q := range []string{"CREATE USER dona WITH PASSWORD '" + secret("influx-password") + "' WITH ALL PRIVILEGES", "CREATE DATABASE shop"} {
		must(t, send(http.MethodPost, base+"/query"+login+"&q="+url.QueryEscape(q), ""))
	}
	var app application
	app.push(t, base+"/write"+login, "errors,variant=%s,pod=%s ratio=%v")
	r := start(t, "InfluxDB", base, nil)
	r.rollOut(&app)
	r.expect("bad", "BREACH 0.9 1 of 2 series")
	r.expect("good", "PASS 0.01 0 of 2 series")
	r.expect("idle", "MISSING 0 no data")

	fields := r.query.Config.Fields
	fields["reduce"], fields["default"] = structpb.NewStringValue("sum"), structpb.NewNumberValue(0)
	r.expect("idle", "PASS 0 the result is empty")
	r.expect("bad", "BREACH")
	fields["url"] = structpb.NewStringValue(strings.Replace(fields["url"].GetStringValue(), "db=shop", "db=typo", 1))
	r.expectRejection("idle", "database not found: typo")
	r.query.Query = "SELEKT"
	r.expectRejection("idle", "error parsing query")
}
