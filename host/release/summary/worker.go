package summary

import "cmp"

// This file describes the release of a queue worker, which has jobs and no traffic.

func (in *Input) worker() bool { return in.Rollout.GetSpec().GetWorker() }

// work names what a version gets once it has passed the checks before its first step.
func (in *Input) work() string {
	if in.worker() {
		return "job"
	}
	return "visitor"
}

// LeftNoWorker reports whether a queue worker's rollback or abort has returned to a version that is not running.
func (in *Input) LeftNoWorker() bool {
	return in.worker() && !in.Past && in.lacksStable()
}

func (in *Input) lacksStable() bool { return in.withdrawal() != nil && !in.runs(in.stable()) }

// runningWorkers is weighted for a queue worker. No host sees whether it takes jobs.
func (in *Input) runningWorkers() string {
	canaryRuns := in.live() && in.Share > 0 && in.runs(in.canary())
	switch {
	case canaryRuns && in.runs(in.stable()):
		return in.stable() + " and " + in.canary() + " both run"
	case canaryRuns:
		return in.canary() + " runs"
	case !in.runs(in.current()):
		return in.current() + " is not running"
	}
	return in.current() + " runs"
}

// stoppedWorker is noInstance for a queue worker. No other version takes over.
func (in *Input) stoppedWorker(variant string) *finding {
	if in.live() {
		return &finding{
			level: warning, variant: variant, headline: variant + " is not running", attention: true,
			now: []string{in.serving(), "Dodona rolls it back unless it starts again"}, actions: []*action{in.abort()},
		}
	}
	f := cmp.Or(in.withdrawal(), &finding{variant: variant})
	if f.headline != "" {
		f.headline += ", and "
	}
	f.level, f.attention = failed, true
	f.headline += variant + " is not running"
	f.now = []string{"Jobs wait in their queue until you start " + variant + ", or release another version"}
	return f
}
