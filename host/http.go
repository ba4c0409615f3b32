package host

import (
	"fmt"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/plugins"
)

func (h *Host) newHTTP(mux *http.ServeMux) *http.Server {
	s := &http.Server{
		Handler: mux, ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 10 * time.Second,
		WriteTimeout: 30 * time.Second, IdleTimeout: 2 * time.Minute, MaxHeaderBytes: 8 << 10,
		ErrorLog: h.log.Named("http").StandardLogger(&hclog.StandardLoggerOptions{ForceLevel: hclog.Debug}), // of handshakes that fail, one a line
	}
	if h.identity != nil {
		s.TLSConfig = api.HTTPServerTLS(h.identity, h.domain)
	}
	return s
}

// maxWriteStall is how long the write queue may make no progress before the health
// checks fail. A store outage does not count: its writes finish, with an error.
const maxWriteStall = time.Minute

// writeStall describes a stuck write queue, or returns "" if there is none.
func (h *Host) writeStall() string {
	if s, ok := h.store.(interface{ StalledFor() time.Duration }); ok {
		if d := s.StalledFor(); d > maxWriteStall {
			return fmt.Sprintf("store: writes are queued but none has completed for %s", d.Round(time.Second))
		}
	}
	return ""
}

func (h *Host) serveLiveness(w http.ResponseWriter, _ *http.Request) {
	if stall := h.writeStall(); stall != "" {
		http.Error(w, stall, http.StatusServiceUnavailable)
		return
	}
	_, _ = fmt.Fprintln(w, "ok")
}

func (h *Host) serveReadiness(w http.ResponseWriter, _ *http.Request) {
	if reasons := h.notReady(); len(reasons) > 0 {
		http.Error(w, strings.Join(reasons, "\n"), http.StatusServiceUnavailable)
		return
	}
	_, _ = fmt.Fprintln(w, "ready")
}

// notReady says what keeps the host from its work. It does not wait for
// endpoints to come back: snapshots are served from the start.
func (h *Host) notReady() (reasons []string) {
	select {
	case <-h.stopping:
		reasons = append(reasons, "the host is stopping")
	default:
	}
	if state := h.store.Info().State; state != "ready" {
		reasons = append(reasons, "store: "+state)
	} else if why := h.waits.Load(); why != nil {
		reasons = append(reasons, "the host is waiting for its store: "+*why)
	}
	if stall := h.writeStall(); stall != "" {
		reasons = append(reasons, stall)
	}
	missing := h.plugins.Missing()
	if !h.plugins.Ready(plugins.KindStrategy, service.DefaultStrategy) {
		if id := (plugins.ID{Kind: plugins.KindStrategy, Name: service.DefaultStrategy}); !slices.Contains(missing, id) {
			missing = append(missing, id)
		}
	}
	for _, id := range missing {
		reasons = append(reasons, "plugin "+id.String()+" is not ready")
	}
	return reasons
}

func buildInfo() prometheus.Collector {
	g := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "dona_build_info", Help: "Build information in the labels. The value is always 1.",
		ConstLabels: prometheus.Labels{"version": buildVersion, "go": runtime.Version()},
	})
	g.Set(1)
	return g
}
