package fsck

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/protocol/residency"
)

// unplacedPeriod covers a monthly job.
const unplacedPeriod = 32 * 24 * time.Hour

// unplacedCalls collects the recorded calls of callers that a boundary would now deny.
type unplacedCalls struct {
	table  *regions.Table
	latest map[unplacedCaller]lastCall
}

type unplacedCaller struct{ service, region string }

type lastCall struct {
	service string
	unixMS  int64
}

// serviceCalls receives the rows of one service.
type serviceCalls struct {
	*unplacedCalls
	service string
}

func (serviceCalls) Gap(residency.Gap)       {}
func (serviceCalls) Change(residency.Change) {}

// Flow skips a caller whose region is defined by now. A flow has no address, so a network that was
// added since cannot be considered.
func (s serviceCalls) Flow(f residency.Flow) {
	if f.Result != residency.Unplaced || s.table.Get(f.CallerRegion) != nil {
		return
	}
	caller := unplacedCaller{strings.Clone(f.Caller), strings.Clone(f.CallerRegion)}
	last, known := s.latest[caller]
	hasRoom := known || len(s.latest) < MaxProblems
	if hasRoom && f.ToMS > last.unixMS {
		s.latest[caller] = lastCall{s.service, f.ToMS}
	}
}

// unplacedWarnings names callers that may not be running now, such as nightly jobs.
func unplacedWarnings(ctx context.Context, st store.Store, log *audit.Log, plane *service.Plane, services []string) (warnings []string, err error) {
	calls := &unplacedCalls{latest: map[unplacedCaller]lastCall{}}
	var bounded []string
	var nowMS int64
	if err := st.View(ctx, func(tx store.ReadTx) (err error) {
		nowMS, bounded = tx.Now().UnixMilli(), nil
		calls.table, err = regions.Load(tx)
		if len(calls.table.Boundaries()) == 0 {
			return corruption.Ignore(err)
		}
		for _, name := range services { // continuing after an error lets Redis fetch the policies together
			policy, policyErr := plane.Policy(tx, name)
			err = cmp.Or(err, corruption.Ignore(policyErr))
			if !policy.GetCrossBoundary() {
				bounded = append(bounded, name)
			}
		}
		return err
	}); err != nil {
		return nil, err
	}
	if err := calls.read(ctx, st, log, bounded, nowMS); err != nil {
		return nil, err
	}
	for who, last := range calls.latest {
		caller := callerledger.Client{Origin: callerledger.Origin{Region: who.region}, Service: who.service}
		warnings = append(warnings, fmt.Sprintf("a call to %s at %s could not be placed; unless you have fixed that since, %s",
			last.service, time.UnixMilli(last.unixMS).UTC().Format(time.RFC3339), callerledger.Describe(calls.table, caller, caller.Place(calls.table))))
	}
	slices.Sort(warnings)
	return warnings, nil
}

// read skips a corrupt chain, which is a problem of its own.
func (u *unplacedCalls) read(ctx context.Context, st store.Store, log *audit.Log, services []string, nowMS int64) error {
	rows := func(service string) residency.Rows { return serviceCalls{u, service} }
	for _, name := range services {
		if err := log.StoredRows(ctx, st, name, nowMS-unplacedPeriod.Milliseconds(), rows(name)); corruption.Ignore(err) != nil {
			return err
		}
	}
	for some := range slices.Chunk(services, pageLen) { // the counts that are not in a chain yet
		if err := log.Recent(ctx, st, some, residency.Span{FromMS: nowMS, ToMS: nowMS}, rows); err != nil {
			return err
		}
	}
	return nil
}
