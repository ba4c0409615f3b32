// Package testrun lets one endpoint of a canary run the release's own tests, and keeps their results.
// The API calls it for the endpoints, and the rollout controller for the state of its check. The lease
// is in the store, so any host can grant, renew and end it.
package testrun

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/pages"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/variants"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Leases has no state of its own. Its callers have checked that a lease is valid, and that its
// sender is a workload of its service.
type Leases struct {
	Variants *variants.Manager // also provides the store, the audit log and the clock
	Reported func()            // called after results are stored
}

var (
	leaseID = regexp.MustCompile(`^[A-Za-z0-9]{16,64}$`)

	errLost         = refusal.New(refusal.Aborted, "the lease of the tests is lost, or the rollout no longer waits for them")
	errEndpointGone = refusal.New(refusal.Aborted, "the test results are ignored, because an endpoint under test went away during the run")
)

// CheckLease validates the names in a request.
func CheckLease(lease *donav1.TestLease) error {
	err := cmp.Or(refusal.Check("service", limits.Service(lease.GetService())), refusal.Check("endpoint_id", limits.ID(lease.GetEndpointId())))
	if err == nil && !leaseID.MatchString(lease.LeaseId) {
		return refusal.Field("lease_id", "must be 16 to 64 letters and digits, got %s", limits.Quote(lease.LeaseId))
	}
	return err
}

// load returns the service's rollout, and the state of its tests.
func (l *Leases) load(tx store.ReadTx, service string) (*statev1.Rollout, Progress, error) {
	r := &statev1.Rollout{}
	if err := records.LoadOptional(tx, records.Key(service), r); err != nil {
		return nil, Progress{}, err
	}
	p, err := l.Progress(tx, r)
	return r, p, err
}

// Claim returns the task of a lease, without an identity, or nil if the endpoint has nothing to run.
func (l *Leases) Claim(ctx context.Context, actor string, lease *donav1.TestLease) (*donav1.TestTask, error) {
	var attempt *statev1.TestAttempt
	var isNew bool
	// Most calls get nothing, and so need no write.
	err := l.Variants.Store.View(ctx, func(tx store.ReadTx) (err error) {
		attempt, isNew, err = l.attemptFor(tx, lease)
		return err
	})
	if err != nil || !isNew {
		return attempt.GetTask(), err
	}
	err = l.Variants.Store.Update(ctx, store.Hard, func(tx store.Tx) (err error) {
		attempt, isNew, err = l.attemptFor(tx, lease)
		if err != nil || !isNew {
			return err
		}
		if err := store.Save(tx, attemptKey(lease.Service), attempt); err != nil {
			return err
		}
		return l.Variants.Audit.Append(tx, lease.Service, audit.Entry{Kind: "tests.start", Actor: actor, Detail: map[string]string{
			"id": attempt.RolloutId, "variant": attempt.Task.Canary.Variant, "attempt": strconv.Itoa(int(attempt.Number)),
			"endpoint_id": lease.EndpointId, "stable_endpoint_id": attempt.StableEndpointId,
		}})
	})
	if err != nil {
		return nil, err
	}
	return attempt.GetTask(), nil
}

// attemptFor returns the attempt that a lease has or can get, or nil.
func (l *Leases) attemptFor(tx store.ReadTx, lease *donav1.TestLease) (_ *statev1.TestAttempt, isNew bool, _ error) {
	r, p, err := l.load(tx, lease.Service)
	if err != nil {
		return nil, false, err
	}
	if p.Stage == Running && proto.Equal(p.attempt.Lease, lease) {
		return p.attempt, false, nil
	}
	at := indexOf(p.candidates, lease)
	if p.Stage != Due || at < 0 || !r.ReadyForTests {
		return nil, false, nil
	}
	canary, stable := p.candidates[at].Canary, p.candidates[at].Stable[0]
	site, err := pages.Origin(tx, lease.Service, r.Spec.RehearsePaths...)
	return &statev1.TestAttempt{
		RolloutId: r.Id, Number: p.attempt.Number + 1, Lease: lease,
		Task:      &donav1.TestTask{RolloutId: r.Id, Stable: targetOf(stable), Canary: targetOf(canary), Site: site},
		ClaimedMs: units.ToMS(tx.Now()), ExpiresMs: units.ToMS(tx.Now().Add(releasetests.LeaseTTL)), ClaimedUnixMs: l.Variants.WallClock().UnixMilli(),
		StableEndpointId: stable.Endpoint.Id, StableInstanceId: stable.InstanceId,
	}, true, err
}

func indexOf(pairs []variants.TestPair, lease *donav1.TestLease) int {
	return slices.IndexFunc(pairs, func(pair variants.TestPair) bool {
		return pair.Canary.Endpoint.GetId() == lease.EndpointId && pair.Canary.InstanceId == lease.InstanceId
	})
}

func targetOf(e *statev1.EndpointState) *donav1.TestTarget {
	return &donav1.TestTarget{Variant: e.Endpoint.Variant, Address: e.Endpoint.Address, Mtls: e.Endpoint.Mtls}
}

// heldBy reports whether the rollout waits for the report of a lease. One that has expired is valid
// until another is granted.
func (p Progress) heldBy(lease *donav1.TestLease) bool {
	open := p.Stage != None && p.attempt.ReportedMs == 0 && !p.attempt.StableLost
	return open && proto.Equal(p.attempt.Lease, lease)
}

// Renew extends a lease. The write is durable, or a restarted host could grant a second one.
func (l *Leases) Renew(ctx context.Context, lease *donav1.TestLease) error {
	return l.Variants.Store.Update(ctx, store.Hard, func(tx store.Tx) error {
		_, p, err := l.load(tx, lease.Service)
		if err != nil {
			return err
		}
		if !p.heldBy(lease) || tx.Now().Sub(units.FromMS(p.attempt.ClaimedMs)) > releasetests.MaxLease {
			return errLost
		}
		p.attempt.ExpiresMs = units.ToMS(tx.Now().Add(releasetests.LeaseTTL))
		return store.Save(tx, attemptKey(lease.Service), p.attempt)
	})
}

// Report stores the results of a lease. It ignores them if one of the two endpoints has gone, because
// the failures of a stopped stable would hide regressions, and those of a stopped canary would invent some.
func (l *Leases) Report(ctx context.Context, lease *donav1.TestLease, results *donav1.TestResults) error {
	if err := refusal.Check("results", releasetests.Validate(results)); err != nil {
		return err
	}
	summary := releasetests.Summarize(results)
	inconclusive := releasetests.Evaluate(results, "", "").Verdict == donav1.Verdict_VERDICT_MISSING
	var ignored error
	err := l.Variants.Store.Update(ctx, store.Hard, func(tx store.Tx) error {
		ignored = nil
		r, p, err := l.load(tx, lease.Service)
		if err != nil {
			return err
		}
		if !p.heldBy(lease) {
			return checkRepeated(tx, lease)
		}
		attempt := p.attempt
		if !p.bothEndpointsRun() {
			attempt.StableLost, attempt.ExpiresMs, ignored = true, 0, errEndpointGone
			return store.Save(tx, attemptKey(lease.Service), attempt)
		}
		attempt.ReportedMs, attempt.Summary, attempt.Inconclusive = units.ToMS(tx.Now()), summary, inconclusive
		return cmp.Or(
			store.Save(tx, attemptKey(lease.Service), attempt),
			store.Save(tx, resultsKey(lease.Service), &statev1.ReportedTests{RolloutId: r.Id, Results: results}),
			tx.Delete(records.RunKey(lease.Service, CheckIndex(r))), // the verdict on an earlier report
		)
	})
	if err == nil {
		l.Reported()
	}
	return cmp.Or(err, ignored)
}

// checkRepeated returns nil if the results of a lease are stored already.
func checkRepeated(tx store.ReadTx, lease *donav1.TestLease) error {
	var attempt statev1.TestAttempt
	if err := records.LoadOptional(tx, attemptKey(lease.Service), &attempt); err != nil {
		return err
	}
	if attempt.ReportedMs == 0 || !proto.Equal(attempt.Lease, lease) {
		return errLost
	}
	return nil
}

func (p Progress) bothEndpointsRun() bool {
	at := indexOf(p.pairs, p.attempt.Lease)
	return at >= 0 && slices.ContainsFunc(p.pairs[at].Stable, func(e *statev1.EndpointState) bool {
		return e.Endpoint.GetId() == p.attempt.StableEndpointId && e.InstanceId == p.attempt.StableInstanceId
	})
}
