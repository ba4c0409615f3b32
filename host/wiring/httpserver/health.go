package httpserver

import (
	"fmt"
	"net/http"
	"strings"
	"time"
)

// maxWriteStall is how long the write queue may make no progress before the health
// checks fail. A store outage does not count: its writes finish, with an error.
const maxWriteStall = time.Minute

// writeStall describes a stuck write queue, or returns "" if there is none.
func (s *Server) writeStall() string {
	if queue, ok := s.o.Store.(interface{ StalledFor() time.Duration }); ok {
		if d := queue.StalledFor(); d > maxWriteStall {
			return fmt.Sprintf("store: writes are queued but none has completed for %s", d.Round(time.Second))
		}
	}
	return ""
}

func (s *Server) serveLiveness(w http.ResponseWriter, _ *http.Request) {
	if stall := s.writeStall(); stall != "" {
		http.Error(w, stall, http.StatusServiceUnavailable)
		return
	}
	_, _ = fmt.Fprintln(w, "ok")
}

func (s *Server) serveReadiness(w http.ResponseWriter, _ *http.Request) {
	if reasons := s.notReady(); len(reasons) > 0 {
		http.Error(w, strings.Join(reasons, "\n"), http.StatusServiceUnavailable)
		return
	}
	_, _ = fmt.Fprintln(w, "ready")
}

// notReady returns the reasons why the host cannot serve. Readiness does not wait for
// endpoints to register again, because snapshots are served from the start.
func (s *Server) notReady() (reasons []string) {
	select {
	case <-s.o.Stopping:
		reasons = append(reasons, "the host is stopping")
	default:
	}
	if state := s.o.Store.Info().State; state != "ready" {
		reasons = append(reasons, "store: "+state)
	} else {
		reasons = append(reasons, s.o.Waiting()...)
	}
	if stall := s.writeStall(); stall != "" {
		reasons = append(reasons, stall)
	}
	return append(reasons, s.o.PluginsNotReady()...)
}
