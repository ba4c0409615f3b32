package client

import (
	"context"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/process/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

const (
	silentProbeInterval = 2 * time.Second
	silentProbeTimeout  = time.Second
	maxSilentProbes     = 16 // per interval
)

// ProbeSilent starts connecting to the service's silent endpoints now and then. A port that
// has been closed or unreachable may belong to another program by the time that a request would
// need it. It suits only callers that connect to endpoints directly.
func (s *Service) ProbeSilent() {
	s.probing.Do(func() {
		_ = s.client.Go(s.watchSilent) // a closed client has nothing to probe
	})
}

func (s *Service) watchSilent(ctx context.Context) {
	for ctx.Err() == nil {
		changed := s.Changed()
		if st := s.current.Load(); st != nil && s.probeOnce(ctx, st) {
			_ = backoff.Sleep(ctx, silentProbeInterval)
			continue
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// probeOnce reports whether there is any silent endpoint.
func (s *Service) probeOnce(ctx context.Context, st *state) bool {
	p := st.program
	var silent []int32
	for _, offset := range rand.Perm(p.Unlisted()) {
		if i := int32(p.Endpoints() + offset); st.silent[p.Endpoint(i).ID] != 0 {
			silent = append(silent, i)
		}
	}
	inUse := slices.DeleteFunc(slices.Clone(silent), func(i int32) bool { return p.Load(i).Retired() })
	var probes sync.WaitGroup
	for _, i := range inUse[:min(len(inUse), maxSilentProbes)] {
		probes.Go(func() { s.probe(ctx, p, i) })
	}
	probes.Wait()
	s.silence.follow()
	var closed []string
	for _, i := range silent {
		if p.Load(i).Retired() && !s.silence.gaveUp(p.Endpoint(i)) {
			closed = append(closed, p.Endpoint(i).ID)
		}
	}
	if len(closed) > 0 && !st.stale { // by the time that a host is back, they may have returned
		s.client.reporter.Closed(s.name, closed)
	}
	return len(silent) > 0
}

func (s *Service) probe(ctx context.Context, p *decide.Program, i int32) {
	e := p.Endpoint(i)
	conn, err := (&net.Dialer{Timeout: silentProbeTimeout}).DialContext(ctx, "tcp", e.Address)
	switch {
	case err == nil:
		_ = conn.Close()
		s.silence.connected(e)
	case inflight.Exhausted(err):
	case inflight.Refused(err) || s.silence.failed(e):
		p.Unreachable(i, true)
	}
}

// silences returns silence.since for each silent endpoint of a snapshot.
func silences(config *donav1.ConfigSnapshot) map[string]int64 {
	since := map[string]int64{}
	for _, e := range config.GetLastResort().GetEndpoints() {
		if e.Cause == donav1.LastResortEndpoint_CAUSE_SILENT {
			since[e.GetEndpoint().GetId()] = max(e.SilentUnixMs, e.ConfirmedUnixMs, 1)
		}
	}
	if rules := config.GetConnection(); rules.GetPrimarySilentUnixMs() != 0 {
		since[rules.Primary] = rules.PrimarySilentUnixMs
	}
	return since
}
