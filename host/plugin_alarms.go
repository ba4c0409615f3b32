package host

import (
	"fmt"

	"github.com/dodona-project/dodona/plugins"
)

func quarantineAlarms(p *plugins.Host) (lines []string) {
	for _, s := range p.Statuses() {
		if s.State == string(plugins.StateQuarantined) {
			lines = append(lines, fmt.Sprintf("plugin %s/%s is quarantined and will be retried: %s", s.Kind, s.Name, s.Reason))
		}
	}
	return lines
}
