package proxy

import (
	"net"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/shipcheck"
	"github.com/dodona-project/dodona/internal/ingress"
)

// A joined listener is an endpoint of the application's Service, so monitoring systems reach it
// even if the application's callers keep their connections to the pods.

// scrapeFormats are the media types that only metrics collectors accept.
var scrapeFormats = []string{"application/openmetrics-text", "io.prometheus.client.MetricFamily", "version=0.0.4"}

// probeAgents are the prefixes of the User-Agent of common health checkers.
var probeAgents = []string{
	"kube-probe/", "Blackbox Exporter/", "Blackbox-Exporter/", "Envoy/HC", "ELB-HealthChecker/", "GoogleHC/", "Consul Health Check", "Uptime-Kuma/",
}

// healthPath matches a path that exists for probes. A pod's probe may also use an ordinary page,
// such as /, whose requests must count.
var healthPath = regexp.MustCompile(`(?i)health|ready|readiness|heartbeat|probe|[/_-](a?live(z|ness)?|ping|status|up|check)/?$`)

func isScrape(r *http.Request) bool {
	if r.Method != http.MethodGet {
		return false
	}
	accept := r.Header.Get("Accept")
	acceptsMetrics := slices.ContainsFunc(scrapeFormats, func(format string) bool { return strings.Contains(accept, format) })
	return acceptsMetrics || r.Header.Get("X-Prometheus-Scrape-Timeout-Seconds") != ""
}

// setProbePaths replaces the paths that the application's pods use for their probes.
func (m *membership) setProbePaths(paths []string) {
	paths = slices.DeleteFunc(paths, func(path string) bool { return !healthPath.MatchString(path) })
	m.probePaths.Store(&paths)
}

func (m *membership) isProbe(r *http.Request) bool {
	agent := r.UserAgent()
	if slices.ContainsFunc(probeAgents, func(prefix string) bool { return strings.HasPrefix(agent, prefix) }) {
		return true
	}
	paths := m.probePaths.Load()
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	return reads && paths != nil && slices.Contains(*paths, r.URL.Path)
}

// isOwnAddress reports whether a Host header names this listener, and not the Service.
func (m *membership) isOwnAddress(host string) bool {
	target, err := netip.ParseAddrPort(host)
	own := m.listener.Addr().(*net.TCPAddr)
	if err != nil || int(target.Port()) != own.Port {
		return false
	}
	ip := net.IP(target.Addr().AsSlice())
	if !own.IP.IsUnspecified() {
		return own.IP.Equal(ip)
	}
	return isLocalIP(ip)
}

func isLocalIP(ip net.IP) bool {
	addresses, _ := net.InterfaceAddrs() // without them, the request is treated as any other
	return slices.ContainsFunc(addresses, func(address net.Addr) bool {
		network, ok := address.(*net.IPNet)
		return ok && network.IP.Equal(ip)
	})
}

// isShipCheck recognizes the request with which dona ship ends. Only a program on this machine can send
// it, and not a visitor through a web server that runs here.
func isShipCheck(r *http.Request) bool {
	if agents := r.Header["User-Agent"]; len(agents) != 1 || agents[0] != shipcheck.UserAgent {
		return false
	}
	peer, err := netip.ParseAddrPort(r.RemoteAddr)
	isDirect := err == nil && len(r.Header["X-Forwarded-For"]) == 0
	return isDirect && r.Method == http.MethodGet && isLocalIP(peer.Addr().AsSlice())
}

// answerOwnScrape responds without metrics if a collector has discovered the proxy as a target.
// Forwarding would report the counters of the application's pods a second time.
func (m *membership) answerOwnScrape(w http.ResponseWriter, r *http.Request) bool {
	if !isScrape(r) || !m.isOwnAddress(r.Host) {
		return false
	}
	w.Header().Set("Content-Type", "text/plain; version=0.0.4")
	w.Header().Set("Content-Length", "0")
	w.WriteHeader(http.StatusOK)
	return true
}

// noteRequest records a request that will be forwarded, and reports whether a monitor sent it.
func (m *membership) noteRequest(r *http.Request) (fromMonitor bool) {
	m.requested.set()
	if isScrape(r) || m.isProbe(r) {
		return true
	}
	m.used.set()
	return false
}

var _ ingress.MonitorDetector = (*response)(nil)

// FromMonitor tells the ingress to keep the request from the canary, and out of the rollout's evidence.
func (w *response) FromMonitor() bool { return w.fromMonitor }
