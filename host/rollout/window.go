package rollout

import (
	"cmp"
	"slices"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/store"
)

const (
	// windowSeconds is how far back the rolling window looks, in buckets of 1 s.
	windowSeconds = 60
	// maxVariants is how many variants of a service have a window of their own;
	// the calls of any more are counted under otherVariant.
	maxVariants  = limits.StatsVariants
	otherVariant = "other"
)

func windowKey(service, variant string) string { return "win/" + service + "/" + variant }
func windowIndex(service string) string        { return "win/" + service }

// Report adds calls of one service to its rolling windows and, when a step of a
// rollout is running, to that step's counts. wall is the host's wall clock at
// receipt. The caller has fenced the batch, so each call comes here once; calls
// outside the limits it should have dropped are left out again.
//
// A call counts for the step when it was decided on the step's weights, and as a
// late call when it was decided in an earlier step of the same rollout. A call
// that names no version is attributed by its time.
func (c *Controller) Report(tx store.Tx, service string, calls []*donav1.CallOutcome, wall time.Time) error {
	return report(tx, service, calls, wall, false)
}

// ReportAbandoned is Report for calls that the caller cancelled.
func (c *Controller) ReportAbandoned(tx store.Tx, service string, calls []*donav1.CallOutcome, wall time.Time) error {
	return report(tx, service, calls, wall, true)
}

// recorder adds a call to a histogram.
type recorder func(*statev1.Histogram, *donav1.CallOutcome)

func report(tx store.Tx, service string, calls []*donav1.CallOutcome, wall time.Time, abandoned bool) error {
	calls = slices.DeleteFunc(slices.Clone(calls), func(call *donav1.CallOutcome) bool { return !usable(call, service, wall) })
	if len(calls) == 0 {
		return nil
	}
	var r statev1.Rollout
	if _, err := store.Load(tx, recordKey(service), &r); err != nil {
		return err
	}
	var statuses classifier
	add := func(h *statev1.Histogram, call *donav1.CallOutcome) {
		if abandoned {
			h.Abandoned = addAt(h.Abandoned, bucketOf(call.GetLatencyUs()), countOf(call))
		} else if call.GetLoadReport() {
			recordUntimed(h, countOf(call), call.GetSuccess())
		} else if counts := call.GetLatencyCounts(); len(counts) > 0 && len(counts) == len(call.LatenciesUs) {
			for i, latency := range call.LatenciesUs {
				record(h, latency, uint64(counts[i]), statuses.succeeded(call))
			}
		} else {
			record(h, call.GetLatencyUs(), countOf(call), statuses.succeeded(call))
		}
	}
	if r.GetVerifyAfterUnix() != 0 {
		statuses = classifierOf(r.GetSpec())
	}
	if phaseOf(r.GetState()) == Promoted && !abandoned {
		if r.GetSpec().GetAuto() || r.GetSpec().GetStandbySeconds() > 0 { // the promoted variant is watched
			statuses = classifierOf(r.GetSpec())
		}
		if err := addToTrial(tx, service, &r, calls); err != nil {
			return err
		}
	}
	if running(&r) {
		statuses = classifierOf(r.GetSpec())
		counts, err := loadCounts(tx, service, &r)
		if err == nil {
			err = addToStep(tx, service, &r, counts, calls, wall, add)
		}
		if err == nil && !abandoned {
			err = addToComparison(tx, service, &r, counts, calls, wall)
		}
		if err != nil {
			return err
		}
	}
	return addToWindows(tx, service, calls, wall, add)
}

// addToStep also backdates the warm-up's calls in the list, for the windows.
func addToStep(tx store.Tx, service string, r *statev1.Rollout, counts *statev1.StepCounts, calls []*donav1.CallOutcome, wall time.Time, add recorder) error {
	changed := false
	for i, call := range calls {
		h, late := counts.Canary, counts.LateCanary
		switch call.GetVariant() {
		case r.GetSpec().GetCanaryVariant():
		case r.GetSpec().GetStableVariant():
			h, late = counts.Stable, counts.LateStable
		default:
			continue
		}
		canary := h == counts.Canary
		if !ofStep(call, r) {
			if h = late; !ofRollout(call, r) {
				continue
			}
		}
		changed = canary && startWarmup(counts, r.GetSpec(), wall) || changed
		warming := inWarmup(counts, call, wall)
		if warming && canary {
			calls[i] = backdated(call, counts)
			continue
		}
		before := failures(h)
		add(h, call)
		if n := h.Requests - before.total; n > 0 && call.GetRoute() != "" && !warming {
			addToRoutes(counts, r.GetSpec(), call, rate{h.Errors - before.bad, n})
		}
		if canary {
			counts.Callers = addCaller(counts.Callers, callerCounts(call, add))
		}
		changed = true
	}
	if !changed {
		return nil
	}
	return store.Save(tx, countsKey(service), counts)
}

func usable(call *donav1.CallOutcome, service string, wall time.Time) bool {
	at := call.GetUnixMs()
	return (call.GetService() == service || call.GetService() == "") &&
		limits.Name(call.GetVariant()) == nil &&
		call.GetCount() <= limits.CountPerItem &&
		at <= wall.Add(limits.ReportAhead).UnixMilli() &&
		at >= wall.Add(-limits.ReportBehind).UnixMilli()
}

func countOf(call *donav1.CallOutcome) uint64 { return uint64(max(call.GetCount(), 1)) }

// running reports whether the record's rollout has a step that is judged.
func running(r *statev1.Rollout) bool {
	s, err := stateOf(r)
	return err == nil && s.inStep()
}

func ofStep(call *donav1.CallOutcome, r *statev1.Rollout) bool {
	if call.GetConfigVersion() == 0 {
		return call.GetUnixMs() >= r.GetStepStartedUnixMs()
	}
	return call.GetConfigVersion() >= r.GetWeightsVersion()
}

// ofRollout reports whether a call was decided in any step of the rollout.
func ofRollout(call *donav1.CallOutcome, r *statev1.Rollout) bool {
	if started := r.GetStepsStartedMs(); call.GetConfigVersion() == 0 && len(started) > 0 {
		return call.GetUnixMs() >= r.GetStepStartedUnixMs()-(r.GetStepStartedMs()-started[0])
	}
	return r.GetFirstWeightsVersion() != 0 && call.GetConfigVersion() >= r.GetFirstWeightsVersion()
}

// loadCounts reads the counts of the record's step. Of an earlier step's counts, only what
// spans the rollout remains, and nothing remains of another rollout's.
func loadCounts(tx store.ReadTx, service string, r *statev1.Rollout) (*statev1.StepCounts, error) {
	c := &statev1.StepCounts{}
	if _, err := store.Load(tx, countsKey(service), c); err != nil {
		return nil, err
	}
	if c.GetRolloutId() != r.GetId() || c.GetStepIndex() != r.GetStepIndex() || c.GetWeightsVersion() != r.GetWeightsVersion() {
		earlier := c
		c = &statev1.StepCounts{RolloutId: r.GetId(), StepIndex: r.GetStepIndex(), WeightsVersion: r.GetWeightsVersion()}
		if earlier.GetRolloutId() == r.GetId() {
			carryOver(c, earlier, planOf(r.GetSpec()))
		}
	}
	for _, h := range []**statev1.Histogram{&c.Canary, &c.Stable, &c.LateCanary, &c.LateStable} {
		if *h == nil {
			*h = &statev1.Histogram{}
		}
	}
	return c, nil
}

func carryOver(c, earlier *statev1.StepCounts, p Plan) {
	c.EarlierStable, c.Routes = sum(earlier.EarlierStable, earlier.Stable, earlier.LateStable), earlier.Routes
	for _, r := range c.Routes {
		r.LogEvidence, r.Step = evidenceWorse(r), nil
	}
	// The test calls of a 0% step do not use up the warm-up.
	if i := int(earlier.StepIndex); i < len(p.Steps) && p.step(i).GetBasisPoints() > 0 {
		c.WarmupEndUnixMs = earlier.WarmupEndUnixMs
	}
}

func addToWindows(tx store.Tx, service string, calls []*donav1.CallOutcome, wall time.Time, add recorder) error {
	oldest := wall.Unix() - windowSeconds
	byVariant := map[string][]*donav1.CallOutcome{}
	for _, call := range calls {
		if call.GetUnixMs()/1000 > oldest {
			byVariant[call.GetVariant()] = append(byVariant[call.GetVariant()], call)
		}
	}
	variants := make([]string, 0, len(byVariant))
	for variant := range byVariant {
		variants = append(variants, variant)
	}
	slices.Sort(variants)
	var admit *admission
	var rest []*donav1.CallOutcome // of variants without a window of their own
	for _, variant := range variants {
		var w statev1.Window
		version, err := store.Load(tx, windowKey(service, variant), &w)
		if err != nil {
			return err
		}
		if version == 0 {
			if admit == nil {
				if admit, err = admissions(tx, service, oldest); err != nil {
					return err
				}
			}
			if !admit.take() {
				rest = append(rest, byVariant[variant]...)
				continue
			}
		}
		if err := addToWindow(tx, service, variant, &w, byVariant[variant], oldest, add); err != nil {
			return err
		}
	}
	if len(rest) == 0 {
		return nil
	}
	var w statev1.Window
	if _, err := store.Load(tx, windowKey(service, otherVariant), &w); err != nil {
		return err
	}
	return addToWindow(tx, service, otherVariant, &w, rest, oldest, add)
}

// addToWindow adds calls, of which there is one at least, to a variant's window w
// and saves it.
func addToWindow(tx store.Tx, service, variant string, w *statev1.Window, calls []*donav1.CallOutcome, oldest int64, add recorder) error {
	dropBefore(w, oldest)
	for _, call := range calls {
		add(bucketAt(w, call.GetUnixMs()/1000), call)
	}
	newest := w.Buckets[len(w.Buckets)-1].GetSecond()
	if err := tx.IndexPut(windowIndex(service), variant, uint64(newest)); err != nil {
		return err
	}
	return store.Save(tx, windowKey(service, variant), w)
}

// admission says whether one more variant may have a window of its own.
type admission struct{ held int }

// admissions counts the windows in use, after dropping those that hold nothing
// any more.
func admissions(tx store.Tx, service string, oldest int64) (*admission, error) {
	index := windowIndex(service)
	past, err := tx.Scan(index, 0, uint64(max(oldest, 0)), 0)
	if err != nil {
		return nil, err
	}
	for _, e := range past {
		if err := tx.IndexDelete(index, e.Member); err != nil {
			return nil, err
		}
		if err := tx.Delete(windowKey(service, e.Member)); err != nil {
			return nil, err
		}
	}
	held, err := tx.Scan(index, 0, store.MaxScore, 0)
	if err != nil {
		return nil, err
	}
	return &admission{held: len(held)}, nil
}

func (a *admission) take() bool {
	if a.held >= maxVariants {
		return false
	}
	a.held++
	return true
}

func bucketAt(w *statev1.Window, second int64) *statev1.Histogram {
	at, found := slices.BinarySearchFunc(w.Buckets, second, func(b *statev1.Bucket, s int64) int { return cmp.Compare(b.GetSecond(), s) })
	if !found {
		w.Buckets = slices.Insert(w.Buckets, at, &statev1.Bucket{Second: second})
	}
	if w.Buckets[at].Calls == nil {
		w.Buckets[at].Calls = &statev1.Histogram{}
	}
	return w.Buckets[at].Calls
}

// Stats sums up the last minute of each variant of a service, sorted by
// variant. Latencies are in microseconds and exact to 1/8. A variant that had no
// call in the window is left out.
func (c *Controller) Stats(tx store.ReadTx, service string, wall time.Time) ([]*donav1.VariantStats, error) {
	oldest := wall.Unix() - windowSeconds
	members, err := tx.Scan(windowIndex(service), uint64(max(oldest, 0))+1, store.MaxScore, 0)
	if err != nil || len(members) == 0 {
		return nil, err
	}
	slices.SortFunc(members, func(a, b store.Entry) int { return cmp.Compare(a.Member, b.Member) })
	if err := store.Fetch(tx, members, func(variant string) string { return windowKey(service, variant) }); err != nil {
		return nil, err
	}
	var stats []*donav1.VariantStats
	for _, m := range members {
		var w statev1.Window
		if _, err := store.Load(tx, windowKey(service, m.Member), &w); err != nil {
			return nil, err
		}
		sum := sumAfter(&w, oldest)
		if sum.Requests == 0 && len(sum.Abandoned) == 0 {
			continue
		}
		stats = append(stats, variantStats(m.Member, sum, windowSeconds))
	}
	return stats, nil
}

func variantStats(variant string, h *statev1.Histogram, seconds uint32) *donav1.VariantStats {
	return &donav1.VariantStats{
		Variant: variant, Requests: h.Requests, Errors: h.Errors, Abandoned: total(h.Abandoned), WindowSeconds: seconds,
		P50Us: quantile(h, 0.50), P95Us: quantile(h, 0.95), P99Us: quantile(h, 0.99), LoadReported: loadReported(h),
	}
}
