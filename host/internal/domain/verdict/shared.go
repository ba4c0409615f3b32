package verdict

// sharedFault holds the rollout while most requests fail on both variants.
func (in *Input) sharedFault(c Check) (Check, bool) {
	if in.starvesStable() || !in.Traffic.sharedOutage() {
		return c, false
	}
	c.NoData = true
	return c.with(Missing, "most requests fail on both %s and %s; waiting for the shared outage to end", in.Plan.Canary, in.Plan.Stable), true
}

// sharedOutage reports whether most of the latest calls failed on stable, and the canary did no better.
func (t Traffic) sharedOutage() bool {
	stable, _ := t.StableRecent.latest(2 * latestCalls)
	canary, _ := t.CanaryRecent.latest(latestCalls)
	canaryToo := canary.Total == 0 || mostly(canary)
	return stable.Bad >= minBad && mostly(stable) && canaryToo
}
