// Package flags validates and stores the flags and segments of services, with their history and
// their exposure counts. [Manager] changes them, and the package's functions read them in the
// caller's transaction. Package service puts them into snapshots.
//
// A change, its history record, its audit entry and the service's new version are one transaction.
package flags

import (
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Manager changes flags and segments. It is safe for concurrent use.
type Manager struct {
	Observer Observer // optional; set it before first use

	store    store.Store
	audit    *audit.Log
	services Services
}

// New returns the manager of the flags in a store.
func New(st store.Store, log *audit.Log, services Services) *Manager {
	return &Manager{store: st, audit: log, services: services}
}

// Services is what flags need from the services that they belong to.
type Services interface {
	// Touch gives a service a new version after one of its flags was written, and creates the
	// service if necessary. It fails if the change exceeds a limit of the service.
	Touch(tx store.Tx, service string, c Change) error
	// EachMember calls fn with the members of one index of every service.
	EachMember(tx store.ReadTx, index func(service string) string, fn func(service, member string)) error
}

// A Change is the effect of one write on a service's snapshot.
type Change struct {
	Before, After *donav1.FlagRule // nil if the flag does not exist
	Corrupt       bool             // the flag existed, but its record was corrupt, so Before is nil
	Urgent        bool             // a kill switch, which must not wait for the coalescing window
}

// An Edit describes one change of a flag or segment.
type Edit struct {
	Action        string // create, update, delete or revert
	Reason        string
	Before, After *donav1.FlagRule // read-only; nil if the flag does not exist. Before has only the names if it was corrupt.
}

// An Observer is called once by each transaction that changes a service's flags or
// segments, after the writes.
type Observer interface {
	FlagsChanged(tx store.Tx, service, actor string, edits []Edit) error
}

// Index names the index of a service's flags and segments.
func Index(service string) string { return "svc/" + service + "/flag" }

// Key names the record of a flag or segment.
func Key(service, flag string) string { return "svc/" + service + "/flag/" + flag }

// Purge deletes the flags of a service that is being deleted, with their history and exposure counts.
func Purge(tx store.Tx, service string) error {
	for index, prefix := range map[string]string{
		Index(service): Key(service, ""), exposureIndex(service): ExposureKey(service, ""), HistoryIndex(service): HistoryKey(service, ""),
	} {
		if _, err := store.PurgeIndex(tx, index, prefix, 0); err != nil {
			return err
		}
	}
	return nil
}
