package rollouts

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

const ordersService = `service: web
rollout:
  auto: true
  gate: threshold
  no_traffic: true
  steps: [100]
  step: 1s
  standby: 1s
  analysis:
    - name: orders
      prometheus_url: http://%s
      query: sum(orders_per_minute{variant="{{canary}}"})
      min: 1
      interval: 1s
      after_promotion: 1h
`

// startPrometheus runs a real server that scrapes metrics, and returns its address.
func startPrometheus(t *testing.T, s *systest.System, metrics func() string) string {
	target := systest.Serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		_, _ = fmt.Fprint(w, metrics())
	})
	config := fmt.Sprintf("global: {scrape_interval: 500ms}\nscrape_configs: [{job_name: web, static_configs: [{targets: [%q]}]}]\n", target)
	address := s.Address()
	s.Start("prometheus", nil, systest.Tool(t, "prometheus"),
		"--config.file", s.Write("prometheus.yaml", config), "--storage.tsdb.path", s.Path("tsdb"), "--web.listen-address", address)
	return address
}

// dialAnyHost connects with an identity to the first host that is up.
func dialAnyHost(t *testing.T, c *systest.Cluster, identityDir string) *grpc.ClientConn {
	source, err := svidfile.Open(identityDir, svidfile.Options{})
	systest.Must(t, err)
	t.Cleanup(func() { _ = source.Close() })
	dial := func(ctx context.Context, _ string) (conn net.Conn, err error) {
		for _, h := range c.Hosts {
			if conn, err = new(net.Dialer).DialContext(ctx, "tcp", h.GRPC); err == nil {
				break
			}
		}
		return conn, err
	}
	tls := credentials.NewTLS(identity.ClientTLS(source))
	return c.Dial(c.Hosts[0].GRPC, grpc.WithTransportCredentials(tls), grpc.WithContextDialer(dial))
}

// The orders stop after the promotion, and after the host that measured them has died. They stop on
// the old version too.
func TestCheckAfterThePromotionSurvivesAFailover(t *testing.T) {
	systest.Long(t)
	s := systest.New(t, systest.Programs(t))
	var metrics atomic.Value
	setOrders := func(n int) {
		metrics.Store(fmt.Sprintf("orders_per_minute{variant=\"v1\"} 0\norders_per_minute{variant=\"v2\"} %d\n", n))
	}
	setOrders(40)
	prometheus := startPrometheus(t, s, func() string { return metrics.Load().(string) })
	c := s.StartCluster("", "a", "b")
	await := func(command, pattern string) {
		t.Helper()
		systest.Eventually(t, func() error {
			out, err := c.Dona(command)
			if !regexp.MustCompile(pattern).Match(out) {
				return errors.Join(err, fmt.Errorf("dona %s: want %s, got:\n%s", command, pattern, out))
			}
			t.Logf("dona %s\n%s", command, out)
			return nil
		})
	}
	app := donav1.NewControlPlaneClient(dialAnyHost(t, c, c.Enroll("web", "svc/web")))
	operatorConn := dialAnyHost(t, c, c.Admin)
	operator := donav1.NewControlPlaneClient(operatorConn)
	orders := func() *donav1.AnalysisResult {
		for _, result := range workload.Status(t.Context(), operator, "web").GetRollout().GetAnalysis() {
			if result.Name == "orders" {
				return result
			}
		}
		return nil
	}
	c.MustDona("apply -f " + s.Write("web.yaml", fmt.Sprintf(ordersService, prometheus)))
	await("export web", "after_promotion: 1h\n")
	workload.StartFleet(t.Context(), t, app, "v1", 1)
	await("status web", `v1 .*100`)
	workload.StartFleet(t.Context(), t, app, "v2", 1)
	await("status web", `(?s)PROMOTED.*PASS +orders +40 >= min 1.*\[after the promotion.*a breach rolls back to v1`)

	metrics.Store("")
	await("rollout status web", `(?s)PROMOTED.*MISSING +orders +no series`)
	setOrders(40)
	var measuring string
	systest.Until(t, "a pass", func() bool {
		result := orders()
		measuring = result.GetHostId()
		return result.GetVerdict() == donav1.Verdict_VERDICT_PASS
	})
	killed := 0
	for _, h := range c.Hosts {
		if hostID(t, h) == measuring {
			h.Kill()
			killed++
		}
	}
	if killed != 1 {
		t.Fatalf("%d hosts have the ID %q", killed, measuring)
	}

	setOrders(0)
	await("rollout status web", `(?s)ROLLED_BACK.*BREACH +orders .*reason +after the promotion, orders: 0 < min 1`)
	await("rollout report web", `(?s)orders breaches on v1 too .* the cause is probably elsewhere.*Next: look for a cause outside`)
	await("status web", `(?s)the cause is probably elsewhere.*dona rollout lift web v2`)
	status := workload.Status(t.Context(), operator, "web")
	if workload.CanaryPercent(status) != 0 || orders().GetHostId() == measuring {
		t.Errorf("after the rollback: %v", status.GetRollout())
	}
	moves := &donav1.ListAuditEntriesRequest{Service: "web", Kinds: []string{"rollout.promote", "rollout.rollback"}}
	audited, err := donav1.NewInsightsClient(operatorConn).ListAuditEntries(t.Context(), moves)
	if err != nil || len(audited.Entries) != 2 {
		t.Errorf("the traffic must move once in each direction: %v, %v", audited, err)
	}
}

func hostID(t *testing.T, h *systest.Host) string {
	status, err := donav1.NewHostAdminClient(h.Conn).GetHost(t.Context(), &donav1.GetHostRequest{})
	systest.Must(t, err)
	return status.GetHostId()
}
