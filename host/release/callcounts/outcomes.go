package callcounts

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/judge"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// maxReleases allows for a canary, a baking variant and the evaluation of a rollback, and for one
// record that the next tick deletes.
const maxReleases = 4

func outcomesKey(service string) string { return "outcomes/" + service }

// A Release is a variant that is compared with earlier ones, route by route.
type Release struct {
	ID, Variant string
	Earlier     []string
	Spec        *donav1.StartRolloutRequest
	Restored    bool // by a rollback; Earlier has the rejected variant
}

// ReleaseOf returns the release of a rollout's canary. It is the same after the promotion.
func ReleaseOf(r *statev1.Rollout) Release {
	spec := r.GetSpec()
	return Release{ID: r.GetId(), Variant: spec.GetCanaryVariant(), Earlier: []string{spec.GetStableVariant()}, Spec: spec}
}

func (r Release) owns(stored *statev1.ReleaseOutcomes) bool {
	return stored.Id == r.ID && stored.Variant == r.Variant
}

// Outcomes are the records of a service's releases.
type Outcomes struct {
	stored  *statev1.Outcomes
	service string
	changed bool
	deleted []*statev1.ReleaseOutcomes // by Retain
}

// LoadOutcomes returns no records if they are missing or corrupt.
func LoadOutcomes(tx store.ReadTx, service string) (*Outcomes, error) {
	o := &Outcomes{stored: &statev1.Outcomes{}, service: service}
	return o, records.LoadOptional(tx, outcomesKey(service), o.stored)
}

// HasSymptoms reports whether there is anything to evaluate.
func (o *Outcomes) HasSymptoms() bool {
	return slices.ContainsFunc(o.stored.Releases, func(r *statev1.ReleaseOutcomes) bool { return len(r.Logs) > 0 })
}

func (o *Outcomes) find(id, variant string) *statev1.ReleaseOutcomes {
	if at := slices.IndexFunc(o.stored.Releases, Release{ID: id, Variant: variant}.owns); at >= 0 {
		return o.stored.Releases[at]
	}
	return nil
}

// Of returns a release's record, which it creates or updates as required.
func (o *Outcomes) Of(r Release, accepted []string) *statev1.ReleaseOutcomes {
	stored := o.find(r.ID, r.Variant)
	if stored == nil {
		stored = &statev1.ReleaseOutcomes{Id: r.ID, Variant: r.Variant, Usual: slices.Clone(o.stored.Usual)}
		stored.Settings = &donav1.StartRolloutRequest{
			Rehearse: new(r.Spec.GetRehearse()), FailureStatuses: r.Spec.GetFailureStatuses(), SuccessStatuses: r.Spec.GetSuccessStatuses(),
		}
		all := o.stored.Releases
		for _, other := range all {
			if slices.Contains(r.Earlier, other.Variant) {
				stored.Usual = judge.Open(other).NextUsual()
			}
			if r.Restored && slices.Contains(other.Earlier, r.Variant) {
				stored.Before = slices.Clone(other.Usual)
			}
		}
		o.stored.Releases = append(all[max(0, len(all)+1-maxReleases):], stored)
	}
	outdated := !slices.Equal(stored.Earlier, r.Earlier) || stored.Restored != r.Restored
	if record := judge.Open(stored); record.Accept(accepted) || outdated {
		record.Flush()
		stored.Earlier, stored.Restored = r.Earlier, r.Restored
		o.changed = true
	}
	return stored
}

// Retain deletes the records of all other releases. The responses of the serving variant become usual.
func (o *Outcomes) Retain(releases []Release, serving string) {
	o.stored.Releases = slices.DeleteFunc(o.stored.Releases, func(stored *statev1.ReleaseOutcomes) bool {
		if slices.ContainsFunc(releases, func(r Release) bool { return r.owns(stored) }) {
			return false
		}
		if stored.Variant == serving {
			o.stored.Usual = judge.Open(stored).NextUsual()
		}
		o.deleted = append(o.deleted, stored)
		o.changed = true
		return true
	})
}

// Save writes the changes. Between releases, only a service with the bake setting keeps what is usual.
func (o *Outcomes) Save(tx store.Tx, bakes bool) error {
	for _, release := range o.deleted {
		if err := keepPromotedRoutes(tx, o.service, release); err != nil {
			return err
		}
	}
	switch {
	case !o.changed:
		return nil
	case len(o.stored.Releases) == 0 && !bakes:
		return tx.Delete(outcomesKey(o.service))
	}
	return store.Save(tx, outcomesKey(o.service), o.stored)
}

// addSamples records the sampled calls for every release that they concern. counts is nil unless a
// step is running.
func (b *Batch) addSamples(tx store.Tx, r Rollout, counts *statev1.StepCounts) error {
	bake, bakeErr := LoadBake(tx, b.Service)
	outcomes, err := LoadOutcomes(tx, b.Service)
	if err := cmp.Or(bakeErr, err); err != nil {
		return err
	}
	b.usualPages = bake.GetEvidence().GetUsual()
	sampled := slices.DeleteFunc(slices.Clone(b.Calls), func(call *donav1.CallOutcome) bool { return call.GetSample() == nil })
	var canary *statev1.ReleaseOutcomes
	if r.Running && comparegate.Selected(r.Record.GetSpec()) {
		canary = outcomes.Of(ReleaseOf(r.Record), b.accepted)
		b.notes = b.addToRelease(canary, slices.DeleteFunc(slices.Clone(sampled), func(call *donav1.CallOutcome) bool {
			return !ofRollout(call, r.Record) || warmsUp(r.Record, counts, b.Received) || inWarmup(counts, call, b.Received)
		}))
	}
	releases := outcomes.stored.Releases
	for _, stored := range releases {
		if stored != canary {
			b.addToRelease(stored, sampled)
		}
		if promoted := stored.Id != r.Record.GetId() || records.Promoted(r.Record); promoted && !stored.Restored {
			countPromotedRoutes(stored, sampled)
		}
	}
	if len(releases) == 0 && bake.Enabled {
		statuses := StatusesOf(r.Record.GetSpec())
		for _, call := range sampled {
			judge.Learn(&outcomes.stored.Usual, b.outcomeOf(call, statuses))
		}
	}
	outcomes.changed = len(releases) > 0 || bake.Enabled
	return cmp.Or(outcomes.Save(tx, bake.Enabled), b.addToBake(tx, bake))
}

func (b *Batch) addToRelease(stored *statev1.ReleaseOutcomes, sampled []*donav1.CallOutcome) map[*donav1.CallSample]judge.Note {
	record, statuses := judge.Open(stored), StatusesOf(stored.Settings)
	defer record.Flush()
	notes := map[*donav1.CallSample]judge.Note{}
	bounded := b.placement.inBoundary(append([]string{stored.Variant}, stored.Earlier...)...)
	local := b.placement != nil && b.placement.Local
	placed := b.placement.pair(stored.Variant, stored.Earlier...)
	for _, call := range sampled {
		o := b.outcomeOf(call, statuses)
		unmatched := (bounded || local) && rand.Float64() >= placed.overlap(call)
		o.Uncompared = unmatched && !placed.comparesUntimed(call)
		o.Distant = unmatched && local && placed.isDistant(call)
		o.Old = call.GetVariant() != stored.Variant
		isControl := slices.Contains(stored.Earlier, call.GetVariant()) && !o.Uncompared
		if o.Old && !isControl {
			continue
		}
		if note := record.Add(o); note != (judge.Note{}) {
			notes[o.Sample] = note
		}
	}
	return notes
}

func (b *Batch) outcomeOf(call *donav1.CallOutcome, statuses Statuses) judge.Outcome {
	latency := time.Duration(call.GetLatencyUs()) * time.Microsecond
	o := judge.Outcome{
		Symptom: statuses.symptom(call), Code: call.GetCode(), Sample: call.GetSample(), Latency: latency,
		Ended: time.UnixMilli(call.GetUnixMs()), Received: b.Received,
	}
	if o.Symptom != classify.None {
		isUsual := len(withoutPage(slices.Clone(b.usualPages), o)) < len(b.usualPages)
		o.WorkedBefore = o.Sample.GetWorksOnStable() || isUsual
	}
	return o
}
