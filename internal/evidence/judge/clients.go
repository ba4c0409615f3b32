package judge

import (
	"slices"

	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// history is the part of a log that counts for one symptom. In its entries, person is the client.
type history struct {
	symptom classify.Symptom
	entries []entry
}

// historyOf applies the rules about clients to a log.
func historyOf(l *log, s classify.Symptom, promoted bool) history {
	// Every fix looks like a refusal. A promoted version may refuse anybody who is new to the site, and
	// refusing a client whose past is unknown proves nothing.
	mayBeFix := func(e entry) bool { return promoted && isRefusal(s) && e.failedWith(s) }
	h := history{s, l.entries()}.where(func(e entry) bool { return !mayBeFix(e) || !e.is(newcomer) })
	h.markRetries()
	for i, e := range h.entries {
		if mayBeFix(e) && !e.is(returning) {
			h.entries[i].flags |= inconclusive
		}
	}
	if !promoted && s == classify.Failure {
		h.markSoleWitnesses()
	}
	h.mergeNewcomers()
	return h
}

func (h history) where(keep func(entry) bool) history {
	h.entries = slices.DeleteFunc(slices.Clone(h.entries), func(e entry) bool { return !keep(e) })
	return h
}

func (h history) from(index int) history { return history{h.symptom, h.entries[index:]} }

func (h history) without(client uint32) history {
	return h.where(func(e entry) bool { return e.person != client })
}

// mergeNewcomers makes one client of the new clients at an address, because anybody can collect or
// omit cookies. If a returning client has failed there, they may all be that client.
func (h history) mergeNewcomers() {
	failures := h.failuresByClient()
	byAddress := func(e entry) bool { return e.is(newcomer) || e.person == e.network }
	owners := map[uint32]uint32{} // by address
	for _, e := range h.entries {
		candidate := e.failedWith(h.symptom) && !byAddress(e)
		if candidate && failures[e.person] > failures[owners[e.network]] {
			owners[e.network] = e.person
		}
	}
	aliases := map[uint32]uint32{}
	for _, e := range h.entries {
		if !byAddress(e) || e.network == 0 || !e.failedWith(h.symptom) {
			continue
		}
		if owners[e.network] == 0 {
			owners[e.network] = e.person
		}
		aliases[e.person] = owners[e.network]
	}
	for i, e := range h.entries {
		if client, found := aliases[e.person]; found {
			h.entries[i].person = client
		}
	}
}

func (h history) failuresByClient() map[uint32]int {
	failures := map[uint32]int{}
	for _, e := range h.entries {
		if e.failedWith(h.symptom) {
			failures[e.person]++
		}
	}
	return failures
}

// failingClients counts no client twice. If the hashes of the clients changed at since, it has only
// the failures after that, or else it is 1.
func (h history) failingClients(since int64) int {
	later := h.where(func(e entry) bool { return int64(e.second) >= since })
	return max(len(later.failuresByClient()), min(len(h.failuresByClient()), 1))
}

// worstClient returns the client that failed most.
func (h history) worstClient() (worst uint32) {
	failures := h.failuresByClient()
	for _, e := range h.entries {
		if failures[e.person] > failures[worst] {
			worst = e.person
		}
	}
	return worst
}

// anyFailure reports whether a failure has a flag.
func (h history) anyFailure(flag uint8) bool {
	return slices.ContainsFunc(h.entries, func(e entry) bool { return e.failedWith(h.symptom) && e.is(flag) })
}

// witnesses returns the entries that may start a test or prove a fault. They exclude the client
// that failed most, so that no client can do either by itself. The site's only user can, except with
// refusals, which its own mistakes would explain.
func (h history) witnesses(worst uint32, since int64) history {
	h = h.where(func(e entry) bool { return !e.is(inconclusive) && int64(e.second) >= since })
	alone := slices.ContainsFunc(h.entries, func(e entry) bool { return e.person == worst && e.failed() && e.is(onlyUser) })
	if alone && !isRefusal(h.symptom) {
		return h
	}
	return h.without(worst)
}
