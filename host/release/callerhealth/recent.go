package callerhealth

import "github.com/dodona-project/dodona/host/store"

// RecentCallers returns the services that have reported on a service during the last hour.
func RecentCallers(tx store.ReadTx, service string) (names []string, err error) {
	log, err := load(tx, service)
	for _, c := range log.Callers {
		if c.Service != "" {
			names = append(names, c.Service)
		}
	}
	return names, err
}
