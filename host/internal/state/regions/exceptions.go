package regions

import "github.com/dodona-project/dodona/host/store"

// exceptionsIndex lists the services whose policy has cross_boundary.
const exceptionsIndex = "cross-boundary"

// ListException adds a service to [Exceptions], or removes it.
func ListException(tx store.Tx, service string, granted bool) error {
	if granted {
		return tx.IndexPut(exceptionsIndex, service, 0)
	}
	return tx.IndexDelete(exceptionsIndex, service)
}

// Exceptions returns the services that are exempt from boundaries, sorted.
func Exceptions(tx store.ReadTx) (services []string, err error) {
	entries, err := tx.Scan(exceptionsIndex, 0, 0, 0)
	for _, e := range entries {
		services = append(services, e.Member)
	}
	return services, err
}
