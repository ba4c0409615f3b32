package rollout

import (
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
)

// Measuring reports whether a rollout step is evaluating the service's calls.
func (c *Controller) Measuring(tx store.ReadTx, service string) (bool, error) {
	var r statev1.Rollout
	err := loadOptional(tx, recordKey(service), &r)
	return err == nil && running(&r), err
}

// WasMeasuring reports whether the service had a running rollout at the last tick. It does
// not read the store.
func (c *Controller) WasMeasuring(service string) (found bool) {
	if live := c.live.Load(); live != nil {
		_, found = (*live)[service]
	}
	return found
}

// ReportKeys lists the records that Report reads for these variants, for prefetching.
func (c *Controller) ReportKeys(service string, variants []string) []string {
	keys := []string{recordKey(service)}
	for _, variant := range variants {
		keys = append(keys, windowKey(service, variant))
	}
	return keys
}
