//go:build linux

package instances

import (
	"fmt"
	"maps"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/otlptest"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// startEdge starts a host, an endpoint of web, and a proxy with variables and flags of its own. get
// sends a request with the given pairs of header names and values, which must succeed.
func (s *sandbox) startEdge(variables, flags string) (proxy *shell.Process, get func(header ...string)) {
	s.StartMTLSHost("web", "edge")
	s.RegisterWeb("v1", systest.Serve(s, func(http.ResponseWriter, *http.Request) {}))
	s.ExpectEndpoints(1, 0)
	front := s.Address()
	proxy = s.Background("proxy", "env %s dona proxy --identity id-edge --service web --listen %s %s", variables, front, flags)
	systest.Until(s, "the proxy", func() bool {
		status, _ := systest.Get("http://" + front)
		return status == http.StatusOK
	})
	return proxy, func(header ...string) {
		s.Helper()
		req, err := http.NewRequest(http.MethodGet, "http://"+front, nil)
		s.Must(err)
		for i := 0; i < len(header); i += 2 {
			req.Header.Add(header[i], header[i+1])
		}
		resp, err := http.DefaultClient.Do(req)
		s.Must(err)
		s.Must(resp.Body.Close())
		if resp.StatusCode != http.StatusOK {
			s.Fatalf("the proxy returned %s", resp.Status)
		}
	}
}

func TestProxyExportsSpansInTheCallersTrace(t *testing.T) {
	for name, flags := range map[string]string{"default": "", "sticky": "--sticky"} {
		t.Run(name, func(t *testing.T) {
			s := newSandbox(t)
			collector := otlptest.Listen(t)
			proxy, get := s.startEdge("OTEL_EXPORTER_OTLP_ENDPOINT="+collector.URL, flags)
			const parent = "00f067aa0ba902b7"
			want := map[string]string{} // the trace state, by trace ID
			for i := range 20 {
				id, state, sampled := fmt.Sprintf("%032x", i+1), fmt.Sprint("shop=", 100+i), i%2
				get("Traceparent", fmt.Sprintf("00-%s-%s-0%d", id, parent, sampled), "Tracestate", state)
				if sampled == 1 {
					want[id] = state
				}
			}
			get("Traceparent", "invalid")
			proxy.StopWith(syscall.SIGTERM) // which flushes

			expectAttributes := func(of string, a map[string]string) {
				if got := fmt.Sprint(a["dona.service"], " ", a["dona.variant"], " ", a["dona.decision"]); got != "web v1 weight" && got != "web v1 only_variant" {
					t.Errorf("%s has the attributes %v", of, a)
				}
			}
			got, roots := map[string]string{}, 0
			for _, span := range collector.Spans() {
				if fmt.Sprintf("%x", span.ParentSpanId) != parent {
					roots++
					continue
				}
				got[fmt.Sprintf("%x", span.TraceId)] += span.TraceState
				expectAttributes("a span", otlptest.Attributes(span.Attributes))
			}
			if !maps.Equal(got, want) || roots < 2 {
				t.Errorf("got the traces %v and %d new ones, want %v and at least 2", got, roots, want)
			}
			var decisions int64
			for _, p := range collector.Metrics()["dona.decisions"].GetSum().GetDataPoints() {
				if a := otlptest.Attributes(p.Attributes); a["dona.variant"] != "" {
					expectAttributes("dona.decisions", a)
					decisions += p.GetAsInt()
				}
			}
			if decisions < 22 || collector.Metrics()["dona.call.duration"] == nil {
				t.Errorf("the metrics lack some of 22 requests: %v", collector.Metrics())
			}
			if from := collector.Resource(); from["service.name"] != "edge" || from["service.instance.id"] == "" {
				t.Errorf("the resource is %v", from)
			}
		})
	}
}

func TestRunExportsItsApplicationsCalls(t *testing.T) {
	s := newSandbox(t, "curl")
	collector := otlptest.Listen(t)
	s.StartMTLSHost("web", "pay")
	s.RegisterWeb("v1", systest.Serve(s, func(http.ResponseWriter, *http.Request) {}))
	s.ExpectEndpoints(1, 0)
	const trace = "4bf92f3577b34da6a3ce929d0e0e4736"
	s.Write("pay.sh", `until curl -fs -H "traceparent: 00-`+trace+`-00f067aa0ba902b7-01" "$WEB_URL"; do sleep 0.1; done; echo called web; exec sleep 600`)
	run := s.Background("pay", "env OTEL_EXPORTER_OTLP_ENDPOINT=%s dona run pay --identity id-pay --variant v1 --call web -- sh pay.sh", collector.URL)
	run.WaitForOutput("called web")
	run.StopWith(syscall.SIGTERM)
	for _, span := range collector.Spans() {
		a := otlptest.Attributes(span.Attributes)
		isCall := a["dona.service"] == "web" && a["dona.variant"] == "v1"
		if isCall && fmt.Sprintf("%x", span.TraceId) == trace && collector.Resource()["service.name"] == "pay" {
			return
		}
	}
	t.Errorf("the call is not among the spans of %v: %v", collector.Resource(), collector.Spans())
}

func TestFrozenCollectorCostsNoRequest(t *testing.T) {
	s := newSandbox(t)
	frozen, err := net.Listen("tcp", "127.0.0.1:0") // never accepts
	s.Must(err)
	defer frozen.Close()
	frequent := "OTEL_BSP_SCHEDULE_DELAY=10 OTEL_METRIC_EXPORT_INTERVAL=10 OTEL_METRIC_EXPORT_TIMEOUT=10 "
	// A proxy that waited for its spans would exceed the test's patience.
	patient := "OTEL_BSP_EXPORT_TIMEOUT=3600000 OTEL_EXPORTER_OTLP_TIMEOUT=3600000 "
	proxy, get := s.startEdge(frequent+patient+"OTEL_EXPORTER_OTLP_ENDPOINT=http://"+frozen.Addr().String(), "")
	for range 3000 { // more than the queue holds
		get()
	}
	proxy.WaitForOutput("telemetry export failed;")
	if code := proxy.StopWith(syscall.SIGTERM); code != 0 {
		t.Errorf("the proxy exited with %d", code)
	}
	if n := strings.Count(proxy.Output(), "telemetry export failed;"); n != 1 {
		t.Errorf("the failure was logged %d times:\n%s", n, proxy.Output())
	}
}

func TestStatusReportsRequestsWithoutUnit(t *testing.T) {
	s := newSandbox(t)
	_, get := s.startEdge("", "--unit-header X-User")
	s.Sh("dona flag set web new-ui --percent 50 --variant v1")
	warned := func() bool { return strings.Contains(strings.Join(s.WebStatus().GetWarnings(), " "), "has a unit") }
	systest.Until(s, "the warning", func() bool {
		get()
		return warned()
	})
	const warning = "the percentage of flag new-ui does not apply to requests from edge"
	s.MustPrint(0, warning, "dona status web")
	s.MustPrint(0, warning, "dona flag list web")
	s.MustPrint(0, `"callers_without_unit":["edge"]`, "dona flag list web --json")
	t.Log(s.Sh("dona status web; dona flag list web 2>&1"))
	systest.Until(s, "the warning to end", func() bool {
		get("X-User", "kim")
		return !warned()
	})
}
