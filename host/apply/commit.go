package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/internal/fanout"
	"github.com/dodona-project/dodona/host/internal/refusal"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// groupGrowth is how many services are committed before a group gets one more. A small apply
// thus keeps the order of its files, and a failure that affects every service stops it early.
const groupGrowth = 16

// commit executes the plans in groups, and stops after the first group with a problem. It lists
// the services that match their files in reply. It also stops before the deadline of ctx, because
// a caller that times out cannot learn which those are.
func (r *run) commit(ctx context.Context, plans []*plan, reply *donav1.ApplyReply) error {
	deadline, hasDeadline := ctx.Deadline()
	stopAt := deadline.Add(-time.Until(deadline) / 5)
	pending := slices.DeleteFunc(slices.Clone(plans), func(p *plan) bool { return len(p.result.Changes) == 0 })
	results := map[*plan]*donav1.ServiceChanges{} // nil until it is applied
	for _, p := range pending {
		results[p] = nil
	}
	for applied := 0; len(pending) > 0 && len(reply.Problems) == 0; {
		if applied > 0 && hasDeadline && time.Now().After(stopAt) {
			d := pending[0].doc
			d.reportf([]string{"service"}, "was not reached within the time limit (services left: %d); repeat the command to continue", len(pending))
			reply.Problems = d.problems
			break
		}
		group := pending[:min(len(pending), 1+applied/groupGrowth, maxGroup)]
		pending = pending[len(group):]
		executed, errs := fanout.Map(len(group), func(i int) (*plan, error) { return r.commitService(ctx, group[i]) })
		var docs []*document
		for i, p := range group {
			docs = append(docs, p.doc)
			if errs[i] == nil && len(p.doc.problems) == 0 {
				results[p] = executed[i].result
				applied++
			}
		}
		if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
			return withProgress(errs[i], group[i].doc.service, reply.RegionEffect != nil, applied)
		}
		reply.Problems = problemsOf(docs)
	}
	for _, p := range plans {
		if result, changes := results[p]; !changes {
			reply.Services = append(reply.Services, p.result)
		} else if result != nil {
			reply.Services = append(reply.Services, result)
		}
	}
	return nil
}

// commitService returns the plan that it executed, which is a new one if the service has changed.
func (r *run) commitService(ctx context.Context, p *plan) (*plan, error) {
	if err := p.execute(ctx, true); !errors.Is(err, errStale) {
		return p, err
	}
	return r.attempt(ctx, p.doc, true)
}

// withProgress keeps an error such as "not applied" from describing the other services.
func withProgress(err error, name string, regions bool, services int) error {
	var applied []string
	if regions {
		applied = append(applied, "the regions")
	}
	if services > 0 {
		applied = append(applied, fmt.Sprintf("the changes to %d of the services", services))
	}
	var r *refusal.Error
	if len(applied) == 0 || !errors.As(err, &r) {
		return err
	}
	return &refusal.Error{Kind: r.Kind, Reason: r.Reason, Cause: r.Cause,
		Text: fmt.Sprintf("%s are applied; %s: %v", strings.Join(applied, " and "), name, r)}
}
