// Package apply configures services and regions from YAML files. It parses each document, compares it with
// the store, expresses the difference as the requests of the individual RPCs, and runs those
// in one transaction per service. host/api calls it, and host/fsck for files alone.
package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/delivery"
	"github.com/dodona-project/dodona/host/internal/fanout"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/residency/boundaries"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/plugins"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	maxAttempts = 10 // to plan a service that is changing concurrently
	maxFileName = 1 << 10

	// maxGroup is how many services are planned or committed concurrently. They share the store's
	// round trips and flushes.
	maxGroup = 64
)

// An Applier has no state of its own and is safe for concurrent use.
type Applier struct {
	Store           store.Store
	Audit           *audit.Log
	Plane           *service.Plane
	Rollouts        *rollout.Controller
	Delivery        *delivery.Controller
	Strategy, Probe service.PluginCheck
	Redact          func(plugins.ID, *structpb.Struct) *structpb.Struct // optional
}

// A Caller carries the permissions of a request.
type Caller struct {
	Actor string
	Admin bool

	// CheckService returns Denied for a service that the caller may not read.
	CheckService func(name string) error

	// Authorize returns Denied if the caller could not send a request to its own RPC. It
	// is nil for a viewer, who can preview any change but whose files never reach a plugin.
	Authorize func(proto.Message) error
}

// run is one call of Apply or Diff.
type run struct {
	*Applier
	caller  Caller
	request *donav1.ApplyRequest
	dryRun  bool

	pluginCalls sync.Mutex // one request must not use up a plugin's concurrent calls

	readGuard sync.Once
	guard     boundaries.Guard
	guardErr  error
}

// Export returns a service's configuration. Only an admin can include its literal secrets.
func (a *Applier) Export(ctx context.Context, caller Caller, req *donav1.ExportRequest) (*donav1.ExportReply, error) {
	if req.IncludeSecrets && !caller.Admin {
		return nil, refusal.New(refusal.Denied, "exporting secrets requires the admin role")
	}
	name := req.Service
	if err := refusal.Check("service", limits.Service(name)); err != nil {
		return nil, err
	}
	var s *state
	if err := a.Store.View(ctx, func(tx store.ReadTx) (err error) {
		s, err = a.load(tx, name)
		return err
	}); err != nil {
		return nil, err
	}
	if !s.exists {
		return nil, refusal.New(refusal.NotFound, "service %s not found", name)
	}
	reply := a.export(s.spec())
	if req.IncludeSecrets {
		reply.Content = render(s.spec().codec())
	}
	reply.Content = markObserved(markKillSwitches(reply.Content, s), s.spec())
	return reply, nil
}

// Diff returns the changes that Apply would make.
func (a *Applier) Diff(ctx context.Context, caller Caller, req *donav1.ApplyRequest) (*donav1.ApplyReply, error) {
	plans, regions, problems, err := (&run{Applier: a, caller: caller, request: req, dryRun: true}).validate(ctx)
	if err != nil {
		return nil, err
	}
	reply := &donav1.ApplyReply{Problems: problems}
	if err := regions.execute(ctx, reply); err != nil || len(reply.Problems) > 0 {
		return reply, err
	}
	for _, p := range plans {
		if len(p.lost.Callers) > 0 {
			p.warn("the change requires --force, because it would cut off these %s", p.lost)
		}
		reply.Services = append(reply.Services, p.result)
	}
	return reply, nil
}

// Apply validates every document. It then commits the regions, so that a new boundary is in force
// before a service's own rule is lifted, and each service in a transaction of its own.
func (a *Applier) Apply(ctx context.Context, caller Caller, req *donav1.ApplyRequest) (*donav1.ApplyReply, error) {
	if caller.Authorize == nil {
		return nil, refusal.New(refusal.Denied, "applying requires the admin or deployer role")
	}
	r := &run{Applier: a, caller: caller, request: req}
	plans, regions, problems, err := r.validate(ctx)
	if err != nil {
		return nil, err
	}
	if err := refuseCutOff(plans...); err != nil {
		return nil, err
	}
	reply := &donav1.ApplyReply{Problems: problems}
	if err := regions.execute(ctx, reply); err != nil || len(reply.Problems) > 0 {
		return reply, err
	}
	if err := r.commit(ctx, plans, reply); err != nil {
		return nil, err
	}
	return reply, nil
}

// validate returns either a plan for every service and for the regions, or problems.
func (r *run) validate(ctx context.Context) (plans []*plan, regions *regionPlan, problems []*donav1.FileProblem, err error) {
	if err := checkRequest(r.request); err != nil {
		return nil, nil, nil, err
	}
	docs, err := parse(r.request.Files)
	if err != nil {
		return nil, nil, nil, err
	}
	if plans, err = r.planServices(ctx, docs); err != nil {
		return nil, nil, nil, err
	}
	if regions, err = r.planRegions(ctx, docs); err != nil {
		return nil, nil, nil, err
	}
	if problems = problemsOf(docs); len(problems) > 0 {
		return nil, nil, problems, nil
	}
	declared := map[string]bool{}
	for _, p := range plans {
		declared[p.doc.service] = true
	}
	for name := range r.request.ExpectedRevisions {
		if !declared[name] {
			return nil, nil, nil, refusal.Field("expected_revisions", "names %s, which is not in the files", limits.Quote(name))
		}
	}
	for _, entry := range r.request.Enable {
		if name, flag, _ := strings.Cut(entry, "/"); !declared[name] || limits.Name(flag) != nil {
			return nil, nil, nil, refusal.Field("enable", "must be SERVICE/FLAG with a service in the files, got %s", limits.QuoteOrEmpty(entry))
		}
	}
	return plans, regions, nil, nil
}

// planServices plans and tries each service. A plan may be nil if its document has a problem.
func (r *run) planServices(ctx context.Context, docs []*document) (plans []*plan, err error) {
	services := slices.DeleteFunc(slices.Clone(docs), func(d *document) bool { return d.service == "" })
	for group := range slices.Chunk(services, maxGroup) {
		planned, errs := fanout.Map(len(group), func(i int) (p *plan, err error) {
			d := group[i]
			if err = r.caller.CheckService(d.service); err == nil {
				p, err = r.attempt(ctx, d, false)
			}
			return p, d.report(err, "service")
		})
		if err := cmp.Or(errs...); err != nil {
			return nil, err
		}
		plans = append(plans, planned...)
	}
	return plans, nil
}

func checkRequest(req *donav1.ApplyRequest) error {
	if len(req.Files) == 0 {
		return refusal.Field("files", "is empty")
	}
	err := refusal.Check("reason", limits.Text(req.Reason, limits.ReasonLen))
	for i, f := range req.Files {
		err = cmp.Or(err, refusal.Check(fmt.Sprintf("files[%d].name", i), limits.Text(f.Name, maxFileName)))
	}
	return err
}

// attempt plans, tries and perhaps commits a document, and starts over if the service changes in between.
func (r *run) attempt(ctx context.Context, d *document, commit bool) (*plan, error) {
	for range maxAttempts {
		p, err := r.plan(ctx, d)
		if err == nil {
			err = p.execute(ctx, false)
		}
		if err == nil && commit {
			err = refuseCutOff(p)
		}
		if err == nil && commit {
			err = p.execute(ctx, true)
		}
		if !errors.Is(err, errStale) {
			return p, err
		}
	}
	return nil, refusal.New(refusal.Unavailable, "service %s is being changed concurrently", d.service)
}
