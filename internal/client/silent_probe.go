package client

import (
	"context"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/process/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	silentProbeInterval = 2 * time.Second
	silentProbeTimeout  = time.Second
	maxSilentProbes     = 16 // per interval
)

// ProbeSilent starts connecting to the service's silent endpoints now and then. A port that
// has been closed may belong to another program by the time that a request would need it.
// It suits only callers that connect to endpoints directly.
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
		if i := int32(p.Endpoints() + offset); st.silent[p.Endpoint(i).ID] && len(silent) < maxSilentProbes {
			silent = append(silent, i)
		}
	}
	var probes sync.WaitGroup
	for _, i := range silent {
		if p.Load(i).Retired() {
			continue
		}
		probes.Go(func() {
			conn, err := (&net.Dialer{Timeout: silentProbeTimeout}).DialContext(ctx, "tcp", p.Endpoint(i).Address)
			if err == nil {
				_ = conn.Close()
			} else if inflight.Refused(err) {
				p.Unreachable(i, true)
			}
		})
	}
	probes.Wait()
	var closed []string
	for _, i := range silent {
		if p.Load(i).Retired() {
			closed = append(closed, p.Endpoint(i).ID)
		}
	}
	if len(closed) > 0 && !st.stale { // by the time that a host is back, they may have returned
		s.client.reporter.Closed(s.name, closed)
	}
	return len(silent) > 0
}

// silentIDs returns the set of a snapshot's silent endpoints.
func silentIDs(config *donav1.ConfigSnapshot) map[string]bool {
	ids := map[string]bool{}
	for _, e := range config.GetLastResort().GetEndpoints() {
		ids[e.GetEndpoint().GetId()] = e.Cause == donav1.LastResortEndpoint_CAUSE_SILENT
	}
	return ids
}
