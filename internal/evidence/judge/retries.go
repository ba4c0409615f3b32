package judge

import "slices"

// A test gives the old version only retries, and the copy of a read is a second attempt too. If a mail
// provider rejects each message once, those succeed on any version. So the old version's success with
// a retry counts only if retries also fail on the new version.
const (
	// A client's next request for a page within retryWindow seconds of a failure is a retry. A test
	// moves the same requests.
	retryWindow = 300

	// A test begins when minFailedRetries have failed, minWitnessRetries of them without the client that
	// failed most, and when failedRetryShare of the others' latestRetries have.
	minFailedRetries  = 3
	minWitnessRetries = 2
	latestRetries     = 8
	failedRetryShare  = 0.75
	// An intermittent fault fails fewer. It takes minIntermittentRetries, and failedRetryShare of the rate
	// at which first attempts fail.
	minIntermittentRetries = 5

	// maxRetryChance is the limit for Fisher's exact test of the retries alone. It can be lax, because the
	// proof must hold as well. While a test runs, the new version gets few further retries.
	maxRetryChance = 0.05
)

// markRetries sets entry.retry.
func (h history) markRetries() {
	// A proxy may hide a failure behind the response to its own second attempt. Where that repairs reads,
	// a client's next request is therefore a first attempt.
	repaired := map[uint32]bool{}
	for _, e := range h.entries {
		if e.isRepetition() && e.worked(h.symptom) {
			repaired[e.page] = true
		}
	}
	failedAt := map[use]uint32{}
	for i, e := range h.entries {
		at, failed := failedAt[e.use()]
		follows := failed && e.second-at <= retryWindow
		mayBeFirst := e.onNew() && repaired[e.page]
		h.entries[i].retry = e.is(fromTest) || follows && !mayBeFirst
		switch {
		case e.isRepetition(), e.isCopy(): // the client does not know of them
		case e.symptom == h.symptom:
			failedAt[e.use()] = e.second
		default:
			delete(failedAt, e.use())
		}
	}
}

// retries counts the retries on both versions. On the new one, it counts only the latest, up to a limit.
func (h history) retries(limit int) (c Counts) {
	for _, e := range slices.Backward(h.entries) {
		switch {
		case !e.retry:
		case e.is(onOld):
			c.add(h, e)
		case c.Failed+c.Worked == limit:
		case e.symptom == h.symptom:
			c.Failed++
		case e.worked(h.symptom):
			c.Worked++
		}
	}
	return c
}

// retriesFail reports whether a test can show anything. Otherwise, retries work on either version.
func retriesFail(all, witnesses history) bool {
	latest := witnesses.retries(latestRetries)
	if latest.rate() >= failedRetryShare && latest.Failed >= minWitnessRetries {
		return all.retries(maxEntries).Failed >= minFailedRetries
	}
	retries := witnesses.retries(maxEntries)
	firstAttempts := witnesses.where(func(e entry) bool { return !e.retry }).counts()
	return retries.Failed >= minIntermittentRetries && retries.rate() >= failedRetryShare*firstAttempts.rate()
}

// rate is the failure rate of the new version.
func (c Counts) rate() float64 { return float64(c.Failed) / float64(max(1, c.Failed+c.Worked)) }

// awaitsRepetitions reports whether nothing is known against testing a read. A proxy repeats a read
// itself during a test, so its clients need not retry. An SDK moves the retry instead.
func (h history) awaitsRepetitions() bool {
	moved := slices.ContainsFunc(h.entries, func(e entry) bool { return e.is(onOld) && e.is(fromTest) && !e.isCopy() })
	return !moved && h.retries(maxEntries).Worked == 0
}

// retriesDiffer reports whether retries fail more often on the new version than on the old one. A failure
// on the old one suggests that those which started the test were bad luck.
func (h history) retriesDiffer() bool {
	c, limit := h.retries(maxEntries), maxRetryChance
	if c.OldFailed > 0 {
		limit /= penalty
	}
	return c.oldIsMuchBetter() && c.chance() <= limit
}

// worstRetrier returns the client whose retries have failed most on the new version.
func (h history) worstRetrier() uint32 {
	failed := h.where(func(e entry) bool { return e.retry && !e.is(onOld) })
	for i := range failed.entries {
		failed.entries[i].flags &^= fromTest // so that a repetition counts as its client's failure
	}
	return failed.worstClient()
}

// withoutRepairs leaves out the retries that have worked on the old version.
func (h history) withoutRepairs() history {
	return h.where(func(e entry) bool { return !e.is(onOld) || !e.retry || h.oldFailed(e) })
}
