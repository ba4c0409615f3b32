package report

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// accountEvery is the longest pause between two batches while there are boundaries, unless a
	// host has asked for a delay.
	accountEvery = 5 * time.Second
	maxExempt    = 256 // limit of CallAccount.exempt_services
	// lastSequence ends an account whose latest sequence number is unknown.
	lastSequence = 1 << 62
)

// Rules is what a caller routes one service by.
type Rules struct {
	Version    uint64 // 0 = it has no routes
	Boundaries *donav1.Boundaries
}

// SetRules records a service's rules. A change of its boundaries is reported immediately.
func (r *Reporter) SetRules(service string, rules Rules) {
	r.mu.Lock()
	defer r.mu.Unlock()
	previous := r.rules[service]
	r.rules[service] = rules
	if previous.Boundaries != nil {
		r.bounded--
	}
	if rules.Boundaries != nil {
		r.bounded++
	}
	if !proto.Equal(previous.Boundaries, rules.Boundaries) {
		r.requireAccount()
	}
}

// HasBoundaries reports whether any service's rules have boundaries.
func (r *Reporter) HasBoundaries() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.bounded > 0
}

// requireAccount has a batch sent now, even an empty one. The caller holds r.mu.
func (r *Reporter) requireAccount() {
	r.accountDue, r.urgent = true, true
	signal(r.due)
}

// accountOverdue is called by r.accountTimer.
func (r *Reporter) accountOverdue() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.bounded > 0 {
		r.requireAccount()
	}
}

// scheduleAccount sets the latest time for the next batch. The caller holds r.mu.
func (r *Reporter) scheduleAccount() {
	if r.bounded > 0 {
		r.accountTimer.Reset(max(accountEvery-time.Since(r.taken), time.Until(r.delay.until)))
	}
}

// describe returns an account with the current rules, and without counts or times.
func (r *Reporter) describe() *donav1.CallAccount {
	a := &donav1.CallAccount{Machine: r.cfg.Machine, Pod: r.cfg.Pod, ListenerId: r.cfg.Listener.String()}
	r.mu.Lock()
	defer r.mu.Unlock()
	for service, rules := range r.rules {
		if rules.Version == 0 {
			continue
		}
		if a.OldestVersion == 0 || rules.Version < a.OldestVersion {
			a.OldestVersion = rules.Version
		}
		if rules.Boundaries.GetExempt() {
			a.ExemptServices = append(a.ExemptServices, service)
		}
	}
	slices.Sort(a.ExemptServices)
	a.ExemptServices = a.ExemptServices[:min(len(a.ExemptServices), maxExempt)]
	return a
}

// mark is a reporter's state at the moment when a batch stops gathering.
type mark struct {
	through   time.Time // every call recorded before it is in this batch, an earlier one, or lostCalls
	lostCalls uint64    // since the start
	dropped   uint64    // Stats.Dropped
}

// mark returns the current one. The caller holds r.mu.
func (r *Reporter) mark() mark {
	return mark{through: r.through, lostCalls: r.lostCalls.Load(), dropped: r.Stats().Dropped}
}

// account numbers the batches of one reporter ID and sums their calls.
type account struct {
	id       string
	started  time.Time
	sequence uint64
	calls    uint64
	last     mark // of the previous batch, which may have had another ID
}

// enter makes b the account's next batch. b.Account comes from describe.
func (a *account) enter(b *donav1.StatsBatch, at mark) {
	if a.sequence > 0 {
		b.Account.PreviousThroughUnixMs = a.last.through.UnixMilli()
	}
	a.sequence++
	a.calls += countCalls(b) + at.lostCalls - a.last.lostCalls
	b.ReporterId, b.Sequence = a.id, a.sequence
	b.Dropped = at.dropped - a.last.dropped
	b.Account.Calls = a.calls
	b.Account.StartedUnixMs = a.started.UnixMilli()
	b.Account.ThroughUnixMs = at.through.UnixMilli()
	a.last = at
}

func countCalls(b *donav1.StatsBatch) (calls uint64) {
	for _, items := range [][]*donav1.CallOutcome{b.Calls, b.Abandoned} {
		for _, item := range items {
			calls += uint64(max(item.Count, 1))
		}
	}
	return calls
}

// endAfter returns a batch that ends the account of last, whatever sequence numbers the hosts have seen.
func endAfter(last *donav1.StatsBatch, state donav1.CallAccount_State) *donav1.StatsBatch {
	a := proto.CloneOf(last.Account)
	a.State, a.PreviousThroughUnixMs = state, a.ThroughUnixMs
	return &donav1.StatsBatch{ReporterId: last.ReporterId, Sequence: lastSequence, Account: a}
}

// isFinal reports whether a batch ends its account.
func isFinal(b *donav1.StatsBatch) bool {
	return b.GetAccount().GetState() != donav1.CallAccount_STATE_UNSPECIFIED
}
