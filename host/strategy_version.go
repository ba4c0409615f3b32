package host

import (
	"github.com/dodona-project/dodona/host/internal/planner"
	"github.com/dodona-project/dodona/plugins"
)

var _ planner.Versioned = (*strategies)(nil)

// Version identifies the process that serves a strategy, starting one if necessary.
func (s *strategies) Version(name string) string {
	status, err := s.host.Status(plugins.KindStrategy, name)
	if err != nil || s.host.Ensure(plugins.KindStrategy, name) != nil || status.State != string(plugins.StateReady) {
		return ""
	}
	return name + " " + status.Version + " " + status.Digest
}
