package pool

import (
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// environmentsKey is the record by which package members admits workers and checkers while no
// environment is configured.
const environmentsKey = "pool/environments"

// recordEnvironment keeps the environment that a published configuration names, so that removing
// it from a later one readmits no other.
func recordEnvironment(tx store.Tx, environment string) error {
	if environment == "" {
		return nil
	}
	return store.Save(tx, environmentsKey, &statev1.PoolEnvironments{Environments: []string{environment}, CreatedMs: tx.Now().UnixMilli()})
}
