package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/summary"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	keptRollouts = 20 // per service, including the current one
	// recentIndex lists services by the time that their rollout was last active.
	recentIndex = "rollout/recent"
)

// historyIndex lists the IDs of a service's rollouts by start time.
func historyIndex(service string) string { return "history/" + service }

// publicSpec omits the parts of queries that can contain secrets.
func publicSpec(spec *donav1.StartRolloutRequest) *donav1.StartRolloutRequest {
	spec = proto.CloneOf(spec)
	for _, q := range spec.GetAnalysis() {
		q.PrometheusUrl, q.Query, q.Config = "", "", nil
	}
	return spec
}

// archive keeps a copy of the service's ended rollout before its record is overwritten.
func (c *Controller) archive(tx store.Tx, service string) error {
	r := &statev1.Rollout{}
	if err := records.LoadOptional(tx, records.Key(service), r); err != nil || r.Id == "" {
		return err
	}
	r = withPromotion(r)
	series, err := callcounts.LoadSeries(tx, service, r, c.o.WallClock(), 0)
	if err != nil {
		return err
	}
	if err := c.endRecovery(tx, service, r.Id); err != nil {
		return err
	}
	series.Complete = true // later traffic belongs to the next rollout
	r.Usual = nil
	comparison := verdict.PlanOf(r.Spec).ComparisonQuery()
	for i := range r.AnalysisState {
		if i != comparison { // the summary reads that one
			r.AnalysisState[i] = nil
		}
	}
	r.Spec, r.Previous, r.VerifyAfterUnix = publicSpec(r.Spec), nil, 0
	if err := store.Save(tx, records.HistoryKey(service, r.Id), r); err != nil {
		return err
	}
	return saveSeries(tx, service, r, series)
}

func saveSeries(tx store.Tx, service string, r *statev1.Rollout, series *statev1.RolloutSeries) error {
	if err := store.Save(tx, callcounts.SeriesKey(service, r.Id), series); err != nil {
		return err
	}
	if err := tx.IndexPut(historyIndex(service), r.Id, uint64(r.CreatedMs)); err != nil {
		return err
	}
	return trimHistory(tx, service, keptRollouts)
}

func trimHistory(tx store.Tx, service string, keep int) error {
	entries, err := tx.Scan(historyIndex(service), 0, store.MaxScore, 0)
	if err != nil {
		return err
	}
	for _, e := range entries[:max(0, len(entries)-keep)] {
		for _, key := range []func(service, id string) string{callcounts.SeriesKey, callcounts.PromotedKey, callcounts.ComparisonKey, stepsKey} {
			if err := tx.Delete(key(service, e.Member)); err != nil {
				return err
			}
		}
		if err := store.PurgeMember(tx, historyIndex(service), records.HistoryKey(service, ""), e.Member); err != nil {
			return err
		}
	}
	return nil
}

// Active lists the services with a rollout in progress, oldest first, and then those
// whose rollout ended within the given time, newest first.
func (c *Controller) Active(tx store.ReadTx, within time.Duration) (services []string, err error) {
	queries := []store.ScanQuery{{Index: liveIndex, To: store.MaxScore}}
	if within > 0 {
		// Truncated, so that a retried transaction repeats the same scan.
		since := tx.Now().Add(-within).Truncate(time.Minute).UnixMilli()
		queries = append(queries, store.ScanQuery{Index: recentIndex, From: uint64(max(since, 0)), To: store.MaxScore})
	}
	found, err := store.ScanMany(tx, queries...)
	if err != nil {
		return nil, err
	}
	entries, listed := slices.Concat(found...), map[string]bool{}
	slices.Reverse(entries[len(found[0]):])
	for _, e := range entries {
		if !listed[e.Member] {
			services, listed[e.Member] = append(services, e.Member), true
		}
	}
	return services, nil
}

// Current returns the service's newest rollout without its points, or nil. The error for
// an invalid record wraps store.ErrDamaged.
func (c *Controller) Current(tx store.ReadTx, service string) (*donav1.RolloutDetail, error) {
	var r statev1.Rollout
	if version, err := store.Load(tx, records.Key(service), &r); err != nil || version == 0 {
		return nil, err
	}
	return c.detail(tx, service, &r, true, summary.Of)
}

// History returns the service's rollouts without their points, newest first.
func (c *Controller) History(tx store.ReadTx, service string) ([]*donav1.RolloutDetail, error) {
	entries, scanErr := tx.Scan(historyIndex(service), 0, store.MaxScore, 0)
	fetchErr := store.Fetch(tx, entries, func(id string) string { return records.HistoryKey(service, id) })
	current, err := c.Current(tx, service)
	if err := cmp.Or(scanErr, fetchErr, err, c.mustExist(tx, service)); err != nil || current == nil {
		return nil, err
	}
	all := []*donav1.RolloutDetail{current}
	for _, e := range slices.Backward(entries) {
		var r statev1.Rollout
		if err := records.LoadOptional(tx, records.HistoryKey(service, e.Member), &r); err != nil {
			return nil, err
		}
		if r.Id == "" || r.Id == current.Status.Id { // a reinstated rollout is in both places
			continue
		}
		if past, err := c.detail(tx, service, &r, false, summary.Of); err == nil {
			all = append(all, past)
		} else if !errors.Is(err, store.ErrDamaged) {
			return nil, err
		}
	}
	return all[:min(len(all), keptRollouts)], nil
}

// Detail returns a rollout with its points. An empty id selects the current one.
func (c *Controller) Detail(tx store.ReadTx, service, id string) (*donav1.RolloutDetail, error) {
	var r statev1.Rollout
	version, err := store.Load(tx, records.Key(service), &r)
	current := id == "" || id == r.Id
	if err == nil && !current {
		version, err = store.Load(tx, records.HistoryKey(service, id), &r)
	}
	switch err := cmp.Or(err, c.mustExist(tx, service)); {
	case err != nil:
		return nil, err
	case version == 0 && current:
		return nil, refusal.New(refusal.NotFound, "service %s has no rollout", service)
	case version == 0:
		return nil, refusal.New(refusal.NotFound, "rollout %s is not among the last %d of service %s", limits.Quote(id), keptRollouts, service)
	}
	series, seriesErr := callcounts.LoadSeries(tx, service, &r, c.o.WallClock(), displayDelay)
	d, err := c.detail(tx, service, &r, current, summary.ForReport)
	if err := cmp.Or(seriesErr, err); err != nil {
		return nil, err
	}
	if d.Comparison, err = callcounts.LoadComparison(tx, service, &r, c.o.WallClock()); err != nil {
		return nil, err
	}
	d.TrafficAfterPromotion, err = c.describePromoted(tx, service, &r)
	if err != nil {
		return nil, err
	}
	d.IntervalSeconds = series.IntervalSeconds
	d.Points = callcounts.Points(series, d.Status.CanaryVariant, d.Status.StableVariant)
	return d, nil
}

func (c *Controller) detail(tx store.ReadTx, service string, r *statev1.Rollout, current bool, summarize summarizer) (*donav1.RolloutDetail, error) {
	s, err := stateOf(r)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", store.ErrDamaged, err)
	}
	status, err := c.summarizedStatus(tx, service, r, withTestMessage(summarize))
	return &donav1.RolloutDetail{
		Status: status, Spec: publicSpec(r.Spec), Current: current, CanaryBasisPoints: s.trafficShare(),
		StartedUnixMs: r.CreatedMs, EndedUnixMs: r.EndedMs, StepsStartedUnixMs: r.StepsStartedMs,
	}, err
}
