package rollout

import (
	"time"

	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Report adds calls of one service to its rolling windows and, while a step of a rollout is
// running, to that step's counts. wall is the host's wall clock at receipt. The caller must pass
// each call only once. Calls beyond the limits are ignored.
//
// A call counts for the step if it was routed by the step's weights, and as a late call if it was
// routed in an earlier step of the same rollout. A call without a version is attributed by its time.
func (c *Controller) Report(tx store.Tx, service string, outcomes []*donav1.CallOutcome, wall time.Time) error {
	return report(tx, callcounts.Batch{Service: service, Calls: outcomes, Received: wall})
}

// ReportAbandoned is Report for calls that the caller cancelled.
func (c *Controller) ReportAbandoned(tx store.Tx, service string, outcomes []*donav1.CallOutcome, wall time.Time) error {
	return report(tx, callcounts.Batch{Service: service, Calls: outcomes, Received: wall, Abandoned: true})
}

// ReportBatch is Report or ReportAbandoned for the rest of the host, which can also locate the calls.
func (c *Controller) ReportBatch(tx store.Tx, batch callcounts.Batch) error { return report(tx, batch) }

func report(tx store.Tx, batch callcounts.Batch) error {
	batch = batch.Usable()
	if len(batch.Calls) == 0 {
		return nil
	}
	r := callcounts.Rollout{Record: &statev1.Rollout{}}
	version, err := store.Load(tx, records.Key(batch.Service), r.Record)
	if err != nil {
		return err
	}
	if version != 0 {
		if s, err := stateOf(r.Record); err == nil && s.inStep() {
			r.Running, r.Share = true, s.trafficShare()
		}
	}
	return callcounts.Add(tx, r, batch)
}

// ReportOpen replaces one reporter's calls in flight to a service. They are kept only while a
// rollout step is running.
func (c *Controller) ReportOpen(tx store.Tx, service, reporter string, open []*donav1.OpenCalls) error {
	var r statev1.Rollout
	if _, err := store.Load(tx, records.Key(service), &r); err != nil || !running(&r) {
		return err
	}
	return callcounts.SetOpen(tx, service, &r, reporter, open, c.o.WallClock())
}

// running reports whether a step of the rollout is being evaluated.
func running(r *statev1.Rollout) bool {
	s, err := stateOf(r)
	return err == nil && s.inStep()
}

// Stats summarizes the last minute of each variant of a service, sorted by variant. Latencies are
// in microseconds and accurate to 1/8. A variant without calls in that minute is omitted.
func (c *Controller) Stats(tx store.ReadTx, service string, wall time.Time) ([]*donav1.VariantStats, error) {
	return callcounts.Stats(tx, service, wall)
}
