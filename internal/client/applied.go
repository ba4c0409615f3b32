package client

import (
	"slices"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/report"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

const (
	busyPoll         = 25 * time.Millisecond
	maxBusyEndpoints = 256 // limit of AppliedConfig.busy_endpoints
)

// confirmations orders the applied-version reports of one service.
type confirmations struct {
	mu     sync.Mutex
	latest *state
}

// apply routes by program from now on and confirms its version to the host.
func (s *Service) apply(program *decide.Program) {
	var draining []int32
	ids := map[string]bool{}
	for i := range int32(program.Endpoints()) {
		if program.Draining(i) {
			draining = append(draining, i)
			ids[program.Endpoint(i).ID] = true
		}
	}
	s.calls.Update(ids, program.Withdrawn, s.held.snapshot.Config().GetPreview().GetVariant())
	s.calls.Returns.Update(program)
	s.outliers.retain(program)
	st := &state{program: program}
	s.routeBy(s.held.snapshot.Config(), st)

	s.confirmed.mu.Lock()
	defer s.confirmed.mu.Unlock()
	s.confirmed.latest = st
	if len(draining) == 0 {
		s.client.reporter.Applied(s.name, program.Version())
		return
	}
	s.reportBusy(st, draining, true)
}

// noteRules tells the calls in flight and the account that picks now use st. A caller that has lost its
// access has no routes, but still owes an account.
func (s *Service) noteRules(st *state) {
	boundaries := s.held.snapshot.Config().GetBoundaries()
	s.targets.update(st.program)
	s.calls.SetRules(&inflight.Rules{Program: st.program, Boundaries: boundaries, Stale: st.stale})
	rules := report.Rules{Boundaries: boundaries}
	if isDropped := st.program != s.held.program; !isDropped {
		rules.Version = st.program.Version()
	}
	s.client.reporter.SetRules(s.name, rules)
}

// reportBusy reports which draining endpoints still have calls in flight, and polls
// until none has. The set only shrinks, because Service.acquire discards a pick that
// raced with the new snapshot. The caller holds s.confirmed.mu.
func (s *Service) reportBusy(st *state, previous []int32, first bool) {
	p := st.program
	busy := slices.DeleteFunc(previous, func(i int32) bool { return p.Load(i).InFlight() <= 0 })
	// A truncated list would declare the rest idle, so wait until it fits.
	if (first || len(busy) < len(previous)) && len(busy) <= maxBusyEndpoints {
		var ids []string
		for _, i := range busy {
			ids = append(ids, p.Endpoint(i).ID)
		}
		s.client.reporter.Draining(s.name, p.Version(), ids)
	}
	if len(busy) == 0 {
		return
	}
	time.AfterFunc(busyPoll, func() {
		s.confirmed.mu.Lock()
		defer s.confirmed.mu.Unlock()
		if s.confirmed.latest == st && s.client.ctx.Err() == nil {
			s.reportBusy(st, busy, false)
		}
	})
}
