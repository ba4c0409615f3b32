package api_test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/plugins"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// gitops calls the Declarative service as one user.
type gitops struct {
	*edge
	rpc donav1.DeclarativeClient
}

func newGitops(t *testing.T, options ...option) gitops {
	e := newEdge(t, append(options, withHeartbeat(time.Hour))...)
	return gitops{e, donav1.NewDeclarativeClient(e.conn)}
}

// hookedStore intercepts durable transactions, and lifts their time limit for slow machines.
type hookedStore struct {
	store.Store
	before atomic.Pointer[func()] // runs once
	fail   atomic.Bool            // after the transaction's last write
}

func (s *hookedStore) Update(c context.Context, d store.Durability, fn func(store.Tx) error) error {
	if d != store.Hard {
		return s.Store.Update(c, d, fn)
	}
	if hook := s.before.Swap(nil); hook != nil {
		(*hook)()
	}
	return s.Store.Update(context.WithoutCancel(c), d, func(tx store.Tx) error {
		if err := fn(tx); err != nil || !s.fail.Load() {
			return err
		}
		return store.ErrFull
	})
}

func applyOnBothStores(t *testing.T, test func(*testing.T, gitops, *hookedStore)) {
	onBothStores(t, func(t *testing.T, st store.Store) {
		hooked := &hookedStore{Store: st}
		test(t, newGitops(t, onStore(hooked)), hooked)
	})
}

func serviceFile(text string, options ...*donav1.ApplyRequest) *donav1.ApplyRequest {
	req := &donav1.ApplyRequest{Files: []*donav1.ServiceFile{{Name: "f.yaml", Content: text}}}
	for _, o := range options {
		proto.Merge(req, o)
	}
	return req
}

var withPrune, withRetry = &donav1.ApplyRequest{Prune: true}, &donav1.ApplyRequest{Retry: true}

func fullService(t *testing.T) string {
	text, err := os.ReadFile("testdata/service.yaml")
	fatal(t, err)
	return string(text)
}

func (g gitops) accepted(reply *donav1.ApplyReply, err error) *donav1.ServiceChanges {
	g.t.Helper()
	if err != nil || len(reply.Problems) > 0 {
		g.t.Fatalf("%v, %v", reply.GetProblems(), err)
	}
	return reply.Services[0]
}

func (g gitops) apply(text string, options ...*donav1.ApplyRequest) *donav1.ServiceChanges {
	g.t.Helper()
	return g.accepted(g.rpc.Apply(ctx(g.t), serviceFile(text, options...)))
}

func (g gitops) diff(text string, options ...*donav1.ApplyRequest) *donav1.ServiceChanges {
	g.t.Helper()
	defer g.expectNoWrites()()
	return g.accepted(g.rpc.Diff(ctx(g.t), serviceFile(text, options...)))
}

func (g gitops) export() string {
	g.t.Helper()
	reply, err := g.rpc.Export(ctx(g.t), &donav1.ExportRequest{Service: "web"})
	fatal(g.t, err)
	return reply.Content
}

// expectNoWrites covers the service list and the settings, snapshot and audit log of web.
func (g gitops) expectNoWrites() (check func()) {
	read := func() string {
		services, err := g.client.ListServices(ctx(g.t), &donav1.ListServicesRequest{})
		fatal(g.t, err)
		if !slices.Contains(services.Services, "web") {
			return fmt.Sprint(services.Services, g.kinds("web"))
		}
		return fmt.Sprint(services.Services, g.kinds("web"), g.status("web").Config.Version, g.export())
	}
	before := read()
	return func() {
		g.t.Helper()
		if after := read(); after != before {
			g.t.Fatalf("the store changed from\n%s\nto\n%s", before, after)
		}
	}
}

func (g gitops) expectUnchanged(text string, options ...*donav1.ApplyRequest) *donav1.ServiceChanges {
	g.t.Helper()
	defer g.expectNoWrites()()
	result := g.apply(text, options...)
	if changes := append(g.diff(text, options...).Changes, result.Changes...); len(changes) > 0 {
		g.t.Fatalf("unexpected changes: %v", changes)
	}
	return result
}

// expectProblems checks that Apply and Diff report one problem for each wanted text.
func (g gitops) expectProblems(req *donav1.ApplyRequest, want ...string) {
	g.t.Helper()
	defer g.expectNoWrites()()
	for _, rpc := range []func(context.Context, *donav1.ApplyRequest, ...grpc.CallOption) (*donav1.ApplyReply, error){g.rpc.Apply, g.rpc.Diff} {
		reply, err := rpc(ctx(g.t), req)
		fatal(g.t, err)
		var got []string
		for _, p := range reply.Problems {
			got = append(got, fmt.Sprintf("%s:%d:%d: %s denied=%t", p.File, p.Line, p.Column, p.Message, p.Denied))
		}
		if len(reply.Services) > 0 || !slices.EqualFunc(got, want, strings.Contains) {
			g.t.Errorf("problems:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
			return
		}
	}
}

func (g gitops) steer(action donav1.ControlRolloutRequest_Action) {
	g.t.Helper()
	_, err := g.control("web", action, "")
	fatal(g.t, err)
}

func TestApplyIsIdempotentAuditedAndPrunesOnRequest(t *testing.T) {
	applyOnBothStores(t, func(t *testing.T, g gitops, _ *hookedStore) {
		g.variant("web", "v1")
		full := fullService(t)
		g.apply(full)
		if got := g.export(); got != full {
			t.Errorf("export:\n%s", got)
		}
		want := "endpoint.register ingress.set " + strings.Repeat("policy.set ", 5) + "shared.set " + strings.Repeat("flag.set ", 4) + "policy.set service.apply"
		if got := g.kinds("web"); got != want {
			t.Errorf("audit entries: %s", got)
		}
		g.expectUnchanged(full, withPrune)
		g.expectUnchanged(strings.NewReplacer("[eu, us]", "[us, eu]", "12.5%", "12.50", "step: 1h", "step: 60 minutes").Replace(full))
		g.expectUnchanged("service: web\nflags: {}\ningress: []")

		enabled := strings.Replace(full, "    disabled: true\n", "", 1)
		if w := g.expectUnchanged(enabled).Warnings; !strings.Contains(fmt.Sprint(w), "new-ui stays disabled") {
			t.Errorf("warnings: %q", w)
		}
		g.expectUnchanged(enabled, withPrune)
		if changes := g.diff(strings.Replace(full, "disabled: true", "disabled: false", 1)).Changes; len(changes) != 1 {
			t.Errorf("enabling a flag that the file disabled: %v", changes)
		}
		if g.apply(enabled, &donav1.ApplyRequest{Enable: []string{"web/new-ui"}}); g.export() != enabled {
			t.Error("the flag is still disabled")
		}
		const retyped = "service: web\nvariant: v1\nflags:\n  new-ui:\n    type: bool\n    default: true\n"
		g.expectProblems(serviceFile(retyped), "requires --prune")
		g.expectProblems(serviceFile("service: web\nflags: {a: {require: [segment(staff)]}}", withPrune), "segment staff, which is missing")
		g.apply(retyped, withPrune, withRelease)
		if g.export() != retyped {
			t.Errorf("after pruning:\n%s", g.export())
		}
		if report, err := g.admin.CheckStore(ctx(t), &donav1.CheckStoreRequest{}); err != nil || len(report.Problems) > 0 {
			t.Errorf("store check: %v, %v", report, err)
		}
	})
}

func TestApplyIsAtomic(t *testing.T) {
	applyOnBothStores(t, func(t *testing.T, g gitops, st *hookedStore) {
		g.variant("web", "v1")
		full := strings.Replace(fullService(t), "variant: v1", "variant: v2", 1)
		const rival = "service: other\ningress: [{host: '*.example.com', path_prefix: /api}]"
		g.apply("service: other")
		check := g.expectNoWrites()

		st.fail.Store(true)
		if _, err := g.rpc.Apply(ctx(t), serviceFile(full)); status.Code(err) != codes.Unavailable {
			t.Errorf("with a full store: %v", err)
		}
		st.fail.Store(false)
		check()

		// The rule is taken between validation and commit.
		st.before.Store(new(func() { g.apply(rival) }))
		if reply, err := g.rpc.Apply(ctx(t), serviceFile(full)); len(reply.GetProblems()) != 1 || len(reply.Services) > 0 {
			t.Errorf("after a concurrent change: %v, %v", reply, err)
		}
		check()
		g.expectProblems(serviceFile("service: valid\n---\n"+strings.Replace(full, "[eu, us]", "[us]", 1)), "variant: the stable variant", "another service")
		g.apply("service: other", withPrune)

		reviewed := &donav1.ApplyRequest{ExpectedRevisions: map[string]string{"web": g.diff(full).Revision}}
		st.before.Store(new(func() { g.apply("service: web\nflags: {early: {}}") }))
		if reply, err := g.rpc.Apply(ctx(t), serviceFile(full, reviewed)); !strings.Contains(fmt.Sprint(reply.GetProblems()), "is at revision") {
			t.Errorf("with an outdated revision: %v, %v", reply, err)
		}

		st.before.Store(new(func() { g.apply("service: web\nflags: {late: {}}") }))
		g.apply(full, withPrune)
		snapshot := g.status("web").Config
		if g.export() != full || slices.ContainsFunc(snapshot.Flags, func(f *donav1.FlagRule) bool { return f.Version != snapshot.Version }) {
			t.Errorf("not one complete transaction: %v", snapshot)
		}
	})
}

func TestApplyReplacesAThousandFlags(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("long test")
	}
	applyOnBothStores(t, func(t *testing.T, g gitops, _ *hookedStore) {
		for _, prefix := range []string{"a", "b"} {
			text := "service: web\nsegments: {s: {match: [plan = pro]}}\nflags:\n"
			for i := range 999 {
				text += fmt.Sprintf("  %s%d: {type: bool, match: [segment(s) -> true]}\n", prefix, i)
			}
			g.apply(text, withPrune)
		}
		if flags := g.status("web").Config.Flags; len(flags) != 1000 || flags[0].Flag != "b0" {
			t.Errorf("%d flags", len(flags))
		}
		g.expectProblems(serviceFile("service: web\nflags: {more: {}}"), "the limit is 1000")
	})
}

func TestApplyRollouts(t *testing.T) {
	applyOnBothStores(t, func(t *testing.T, g gitops, st *hookedStore) {
		desired := func(variant string) string { return "service: web\nvariant: " + variant + "\n" }
		expectBlocked := func(variant, want string, options ...*donav1.ApplyRequest) {
			t.Helper()
			if got := g.expectUnchanged(desired(variant), options...); got.Blocked != want || got.RolloutId != "" {
				t.Errorf("%v, want blocked = %q", got, want)
			}
			g.expectUnchanged(g.export(), withPrune)
		}
		g.apply("service: web\npolicy: {hold_new_variants: false}")
		g.variant("web", "v1")
		g.variant("web", "v2")
		g.expectUnchanged(g.export())
		g.expectProblems(serviceFile(desired("v1")), "the stable variant is unknown")
		id := g.apply(desired("v2") + "from: v1\nrollout: {steps: [10, 100], step: 1h}").RolloutId
		g.until("web", donav1.RolloutStatus_STATE_PROGRESSING)

		joined := g.apply(desired("v2")+"flags: {f: {}}\nrollout: {steps: [70, 100], step: 1h}", withPrune).RolloutId
		s := g.status("web")
		if w := s.Config.Weights[0]; joined != id || s.Rollout.Id != id || w.Variant != "v2" || w.Weight != 10 || w.Salt != id || !s.Policy.HoldNewVariants {
			t.Fatalf("during rollout %s: %v", id, s)
		}
		if got := g.diff(desired("v1")); got.Blocked != "rollout_active" || len(got.Changes) != 1 {
			t.Errorf("diff of a revert: %v", got)
		}
		check := g.expectNoWrites()
		if reply, err := g.rpc.Apply(ctx(t), serviceFile(desired("v1"))); !strings.Contains(fmt.Sprint(reply.GetProblems()), "--supersede") {
			t.Errorf("a revert without supersede: %v, %v", reply, err)
		}
		check()
		g.expectProblems(serviceFile(desired("v3")), "--supersede")

		reverted := g.apply(desired("v1"), &donav1.ApplyRequest{Supersede: true})
		if state := g.status("web").Rollout.State; state != donav1.RolloutStatus_STATE_ABORTED || reverted.Blocked != "" {
			t.Fatalf("after a revert: %v, %v", state, reverted)
		}
		expectBlocked("v1", "")
		expectBlocked("v2", "aborted")
		g.apply(desired("v2"), withRetry)
		if steps := g.status("web").Rollout.Steps; !slices.Equal(steps, []uint32{70, 100}) {
			t.Errorf("the stored template was not used: %v", steps)
		}

		st.before.Store(new(func() { g.steer(donav1.ControlRolloutRequest_ACTION_ROLLBACK) }))
		if got := g.apply(desired("v2") + "flags: {g: {}}"); got.Blocked != "rolled_back" || len(g.status("web").Config.Flags) != 2 {
			t.Errorf("with a concurrent rollback: %v", got)
		}
		expectBlocked("v2", "rolled_back", withRetry)
		g.steer(donav1.ControlRolloutRequest_ACTION_LIFT_QUARANTINE)
		expectBlocked("v2", "rolled_back")

		warnings := g.apply(desired("v3") + "flags: {f: {match: [id = u -> v4]}, g: {}}").Warnings
		for _, want := range []string{"variant v3 has no endpoints", "without endpoints: v4"} {
			if !strings.Contains(fmt.Sprint(warnings), want) {
				t.Errorf("warnings %q, want %q", warnings, want)
			}
		}
		g.apply(desired("v2"), &donav1.ApplyRequest{Supersede: true})
		g.steer(donav1.ControlRolloutRequest_ACTION_PROMOTE_ALL)
		expectBlocked("v2", "")

		_, err := g.client.SetWeights(ctx(t), &donav1.SetWeightsRequest{Service: "web", Shares: []*donav1.VariantShare{{Variant: "v1", BasisPoints: 1}, {Variant: "v2", BasisPoints: 9999}}})
		fatal(t, err)
		g.expectProblems(serviceFile(desired("v2")), "traffic is split")
		g.expectUnchanged(g.export(), withPrune)
	})
}

func TestApplyGrantsNoExtraPermissions(t *testing.T) {
	t.Parallel()
	s := newSite(t, withHeartbeat(time.Hour), serving(func(o *api.Options) {
		o.ControlPlane.RedactConfig = func(_ plugins.ID, c *structpb.Struct) *structpb.Struct {
			if c = proto.CloneOf(c); c.Fields["password"] != nil {
				c.Fields["password"] = structpb.NewStringValue("***")
			}
			return c
		}
	}), withStore(func(st store.Store) store.Store { return &hookedStore{Store: st} }))
	as := func(id string) gitops { return gitops{s.edge, donav1.NewDeclarativeClient(s.login(id).overGRPC)} }
	admin, deployer, viewer := as("/admin/ann"), as("/ns/shop/sa/ci"), as("/svc/dashboard")
	registering(t, s.login("/svc/web").overGRPC, "web", "a")
	full := strings.Replace(fullService(t), "probe: http", "probe: {plugin: http, config: {password: hunter2}}", 1)
	if shown := fmt.Sprint(admin.apply(full), viewer.export(), viewer.diff("service: web", withPrune)); strings.Contains(shown, "hunter2") {
		t.Errorf("the secret is shown: %s", shown)
	}
	for role, g := range map[string]gitops{"admin": admin, "deployer": deployer, "viewer": viewer} {
		reply, err := g.rpc.Export(ctx(t), &donav1.ExportRequest{Service: "web", IncludeSecrets: true})
		if allowed := role == "admin"; strings.Contains(reply.GetContent(), "hunter2") != allowed || (err == nil) != allowed {
			t.Errorf("export with secrets as %s: %v, %v", role, reply, err)
		}
	}
	admin.expectUnchanged(full)
	deployer.expectUnchanged(deployer.export(), withPrune)
	if !proto.Equal(viewer.diff(full), viewer.diff(strings.Replace(full, "hunter2", "wrong", 1))) {
		t.Error("a diff confirms a guessed secret")
	}

	const denied = "denied=true"
	for _, setting := range []string{
		"policy: {residency: {allowed_regions: [cn]}}", "policy: {audit_per_batch: false}",
		"policy: {probe: {plugin: http, config: {allow: [loopback]}}}", "policy: {strategy: {plugin: priority, config: {order: 'secret:KEY'}}}",
		"ingress: [{host: a.example.com}]", "sharing: {consumers: ['*']}",
		"rollout: {analysis: [{name: q, query: up, max: 1, prometheus_url: 'http://127.0.0.1:1'}]}",
		"rollout: {analysis: [{name: q, provider: away, config: {key: 'secret:KEY'}}]}",
		"variant: v2", // the admin's template queries a server that is not configured
		"variant: v2\nrollout: {accept: [slow:/a]}",
		"rollout: {auto: true}",
		"---\nservice: web2",
	} {
		deployer.expectProblems(serviceFile("service: web\nflags: {allowed: {}}\n"+setting), denied)
	}
	deployer.expectProblems(serviceFile("service: web", withPrune, withRelease), denied, denied, denied, denied)

	plain := limits.Override(&donav1.StartRolloutRequest{Service: "web", StableVariant: "v1", CanaryVariant: "v2"})
	_, err := donav1.NewControlPlaneClient(s.login("/ns/shop/sa/ci").overGRPC).StartRollout(ctx(t), plain)
	if status.Code(err) != codes.PermissionDenied || !strings.Contains(err.Error(), `stored check "p99"`) {
		t.Errorf("a deployer's rollout with the admin's check: %v", err)
	}

	deployer.apply(acceptFile("[slow:/a]")) // keeps the admin's checks
	deployer.apply(acceptFile("[]"))
	deployer.apply(strings.Replace(deployer.export(), "12.5%", "50%", 1))
	admin.expectUnchanged(strings.Replace(full, "12.5%", "50%", 1))
	deployer.apply("service: web\nvariant: v2\nrollout: {analysis: []}\npolicy: {probe: http}")
	if got := s.status("web"); got.Rollout.GetCanaryVariant() != "v2" || got.Policy.Probe != "http" || got.Policy.ProbeConfig != nil {
		t.Errorf("after the deployer's changes: %v", got)
	}
}
