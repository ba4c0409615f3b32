package systest

import (
	"encoding/json"
	"os"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/sdk/attest"
)

// ReadFlows returns the rows of the call.flow entries in a directory that dona attest fetch wrote.
func ReadFlows(dir string) (flows []residency.Flow, err error) {
	pages, _, err := attest.ReadPages(os.DirFS(dir))
	if err != nil {
		return nil, err
	}
	for _, page := range pages {
		report, err := attest.Parse(page.Report)
		if err != nil {
			return nil, err
		}
		for _, line := range report.Entries {
			var entry struct {
				Kind   string
				Detail map[string]string
			}
			if err := json.Unmarshal(line, &entry); err != nil {
				return nil, err
			}
			if entry.Kind != residency.KindFlow {
				continue
			}
			value := func(key string) string { return entry.Detail[key] }
			if err := residency.EachFlow(value, func(f residency.Flow) { flows = append(flows, f) }); err != nil {
				return nil, err
			}
		}
	}
	return flows, nil
}
