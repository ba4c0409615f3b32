package service

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/host/release/callerhealth"
	"github.com/dodona-project/dodona/host/service/reports"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A CallCounter adds reported calls to the windows that rollouts are judged by.
type CallCounter interface {
	Report(tx store.Tx, service string, calls []*donav1.CallOutcome, wall time.Time) error
}

// Reports counts client reports. It is safe for concurrent use.
type Reports struct {
	// Observe is called for each service of a counted report. Optional; set it before the first.
	Observe func(callerhealth.Report)

	ingester *reports.Ingester
}

// NewReports returns a Reports that writes to the plane's store. reg may be nil.
func NewReports(plane *Plane, counter CallCounter, wall func() time.Time, reg prometheus.Registerer) *Reports {
	r := new(Reports)
	r.ingester = reports.New(reports.Options{
		Store: plane.store, Audit: plane.audit, Host: plane.host, Services: reportRecords{plane}, Counter: counter, Wall: wall, Metrics: reg,
		Observe: func(report callerhealth.Report) {
			if r.Observe != nil {
				r.Observe(report)
			}
		},
	})
	return r
}

// SetSummaryInterval sets how often counts are chained. Call it before the first report.
func (r *Reports) SetSummaryInterval(interval time.Duration) { r.ingester.SummaryInterval = interval }

// Reporter identifies the sender of a report.
type Reporter struct {
	Actor   string // its name in audit entries
	Service string // its own service, or the person that it is; empty = it may report about any service
}

// Name qualifies a reporter ID, which is unique only within a service. An empty ID stays empty.
func (r Reporter) Name(id string) string { return reports.Reporter(r).Name(id) }

// CheckBatch validates a batch as a whole. An invalid item is not an error; Take drops it.
func CheckBatch(b *donav1.StatsBatch) error { return reports.CheckBatch(b) }

// Take counts a batch. It returns the acknowledgement and, unless the batch is a replay, its
// valid applied versions. It drops the items of services that are not shared with the reporter.
// Errors: Invalid, AlreadyExists (same sequence, other content), Aborted (an older sequence)
// and Exhausted (overload). The caller must not modify the batch's items afterwards.
func (r *Reports) Take(ctx context.Context, by Reporter, b *donav1.StatsBatch) (ack *donav1.ReportAck, applied []*donav1.AppliedConfig, err error) {
	return r.ingester.Take(ctx, reports.Reporter(by), b)
}

// Run commits reports in groups while many clients are reporting, until ctx ends.
// Without it, every report is a transaction of its own.
func (r *Reports) Run(ctx context.Context) error { return r.ingester.Run(ctx) }
