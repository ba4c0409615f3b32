package reports

import (
	"time"

	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Services reads and writes the service plane's records.
type Services interface {
	// Keys lists the records that Load and, if sharing is set, SharedWith read.
	Keys(service string, sharing bool) []string
	// Load returns the zero Service if the service is unknown or corrupt.
	Load(tx store.ReadTx, service string) (Service, error)
	Exists(tx store.ReadTx, service string) (bool, error)
	SharedWith(tx store.ReadTx, service, caller string) (bool, error)
	// EndpointKey names the record that Registration reads.
	EndpointKey(service, id string) string
	// Registration returns nil unless the endpoint is registered. head is Service.Version.
	Registration(tx store.ReadTx, service, id string, head uint64) (*statev1.PastRegistration, error)

	Plan(tx store.ReadTx, service string) (*statev1.PlanState, error)
	// NoteReach records which silent endpoints a caller can connect to, and may remove the others.
	NoteReach(tx store.Tx, service string, problems *donav1.RoutingProblems) error

	// StatsKeys lists the records that Exists, WriteCalls and WriteUsage read.
	StatsKeys(service string, s *Stats) []string
	// WriteCalls adds calls to the load of their endpoints.
	WriteCalls(tx store.Tx, service string, calls []*donav1.CallOutcome) error
	// CallerRegions returns the recent calls by their caller's region.
	CallerRegions(tx store.ReadTx, service string) (map[string]uint64, error)
	// WriteUsage records the callers' regions and zones, and the use of flags.
	WriteUsage(tx store.Tx, service string, s *Stats, wall time.Time) error
}

// Service has the records of a service that determine how its reports count.
type Service struct {
	Version uint64 // of its snapshot
	Head    *statev1.ServiceHead
	Policy  *donav1.ServicePolicy // nil if it is corrupt
	Rule    *statev1.Policy       // the record of Policy
}

// A CallCounter adds calls to the windows that rollouts evaluate.
type CallCounter interface {
	Report(tx store.Tx, service string, calls []*donav1.CallOutcome, wall time.Time) error
}

// rolloutCounter is a CallCounter that runs rollouts.
type rolloutCounter interface {
	ReportAbandoned(tx store.Tx, service string, calls []*donav1.CallOutcome, wall time.Time) error
	ReportBatch(tx store.Tx, batch callcounts.Batch) error
	ReportOpen(tx store.Tx, service, reporter string, calls []*donav1.OpenCalls) error
	Measuring(tx store.ReadTx, service string) (bool, error)
	WasMeasuring(service string) bool
	AllIdle() bool
	ReportKeys(service string, variants []string) []string
}
