package supply

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/pool/source"
)

// preflightTimeout keeps large lists from delaying a publish.
const preflightTimeout = 2 * time.Second

// Statuses describes the source of each enabled upstream, by name.
func (s *Supplier) Statuses() map[string]*controlplanev1.SourceStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.keeper == nil || s.config == nil {
		return nil
	}
	all := map[string]*controlplanev1.SourceStatus{}
	for _, st := range s.keeper.Statuses() {
		u, ok := s.config.Upstream(st.Upstream)
		if !ok {
			continue
		}
		out := &controlplanev1.SourceStatus{}
		if list := s.keeper.List(u.Name); list != nil {
			out.ReadAt, out.RejectedLines, out.Layout = timestamppb.New(list.Read), rejectedLines(list), list.Layout
			out.Accepted, out.Rejected = uint32(len(list.Entries)), uint32(len(list.Rejected)+list.Dropped)
		}
		for _, problem := range []string{st.Problem, strings.TrimPrefix(s.wrong[u.Name], "upstream "+u.Name+": "), s.wrong[u.SecretRef]} {
			if problem != "" {
				out.Problems = append(out.Problems, strings.ToValidUTF8(problem, "?"))
			}
		}
		all[u.Name] = out
	}
	return all
}

func rejectedLines(list *source.List) (lines []string) {
	for _, r := range list.Rejected {
		lines = append(lines, r.String())
	}
	return lines
}

// logRejected logs a list's rejected lines when they change.
func (s *Supplier) logRejected(upstream string, list *source.List) {
	lines := rejectedLines(list)
	if list.Dropped > 0 {
		lines = append(lines, fmt.Sprintf("%d more lines", list.Dropped))
	}
	s.mu.Lock()
	same := slices.Equal(lines, s.rejected[upstream])
	s.rejected[upstream] = lines
	s.mu.Unlock()
	if !same {
		for _, line := range lines {
			s.log.Warn("skipped an entry of a proxy list", "upstream", upstream, "problem", line)
		}
	}
}

// Preflight returns warnings about the secrets and list files that a configuration needs on
// this host. It does not call HTTP sources, because vendors may charge for each call.
func (s *Supplier) Preflight(ctx context.Context, c *poolconfig.Config) (warnings []string) {
	ctx, cancel := context.WithTimeout(ctx, preflightTimeout)
	defer cancel()
	for _, u := range c.Upstreams {
		if u.Enabled && u.SecretRef != "" {
			if _, err := s.o.Resolver.Resolve(u.SecretRef); err != nil {
				warnings = append(warnings, fmt.Sprintf("upstream %s: %v", u.Name, err))
			}
		}
		if u.Enabled && u.Source.Type == poolconfig.File && ctx.Err() == nil {
			if problem := s.readOnce(ctx, u); problem != "" {
				warnings = append(warnings, fmt.Sprintf("upstream %s: %s", u.Name, problem))
			}
		}
	}
	return warnings
}

// readOnce reads a source without applying it and returns its problem, if any.
func (s *Supplier) readOnce(ctx context.Context, u poolconfig.Upstream) (problem string) {
	ctx, done := context.WithCancel(ctx)
	defer done()
	o := s.o.Sources
	o.Report = func(st source.Status) { problem = st.Problem; done() }
	o.Changed = func(_ string, list *source.List) {
		if n := len(list.Rejected) + list.Dropped; n > 0 {
			problem = fmt.Sprintf("%d accepted, %d rejected, starting with %s", len(list.Entries), n, list.Rejected[0])
		}
		done()
	}
	keeper := source.NewKeeper(o)
	keeper.Keep(&poolconfig.Config{Upstreams: []poolconfig.Upstream{u}})
	keeper.Run(ctx)
	return problem
}
