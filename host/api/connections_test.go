package api_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/testwait"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

type heartbeat = donav1.EndpointHeartbeat

// webEndpoint completes a heartbeat of the service web.
func webEndpoint(id, variant string, b *heartbeat) *heartbeat {
	b.Service, b.EndpointId, b.Address, b.Variant = "web", id, id+".test:80", variant
	return b
}

func (w callersWatch) until(want func(*donav1.CallerList) bool) {
	w.t.Helper()
	for {
		list, err := w.stream.Recv()
		fatal(w.t, err)
		if want(list) {
			return
		}
	}
}

func (w callersWatch) untilPlaintext(want donav1.CallerList_Plaintext) {
	w.t.Helper()
	w.until(func(list *donav1.CallerList) bool { return list.Plaintext == want })
}

func (h held) warning() string {
	header, _ := h.stream.Header() // register has seen it
	return strings.Join(header.Get("dona-warning"), "")
}

func TestServersOnAnotherHostFollowPlaintextAndTheProbe(t *testing.T) {
	hosts := twins(t)
	writer, reader := hosts[0], hosts[1]
	set := func(req *donav1.SetServicePolicyRequest) {
		t.Helper()
		req.Service = "web"
		_, err := writer.client.SetServicePolicy(ctx(t), req)
		fatal(t, err)
	}
	server := watchCallers(t, reader.conn, "web")
	server.untilPlaintext(donav1.CallerList_PLAINTEXT_UNSPECIFIED)
	writer.register(webEndpoint("a", "v1", &heartbeat{Mtls: true}))
	server.untilPlaintext(donav1.CallerList_PLAINTEXT_FORBIDDEN)
	set(&donav1.SetServicePolicyRequest{Plaintext: new(true)})
	server.untilPlaintext(donav1.CallerList_PLAINTEXT_ALLOWED)
	set(&donav1.SetServicePolicyRequest{Plaintext: new(false)})
	server.untilPlaintext(donav1.CallerList_PLAINTEXT_FORBIDDEN)
	set(&donav1.SetServicePolicyRequest{Probe: "http"})
	server.until(func(list *donav1.CallerList) bool { return len(list.HealthRequests) == 1 })

	reader.way.unreadable.Store(true)
	watchCallers(t, reader.conn, "web").until(func(list *donav1.CallerList) bool {
		return list.Stale && list.Plaintext == donav1.CallerList_PLAINTEXT_FORBIDDEN
	})
	reader.way.unreadable.Store(false)
	set(&donav1.SetServicePolicyRequest{Probe: "none"})
	server.until(func(list *donav1.CallerList) bool { return len(list.HealthRequests) == 0 })
}

func TestEveryFrameHasTheConnectionRules(t *testing.T) {
	t.Parallel()
	e := newEdge(t, withHeartbeat(time.Hour))
	_, err := donav1.NewRegionsClient(e.conn).SetRegion(ctx(t), &donav1.SetRegionRequest{Name: "eu", Boundary: new("europe")})
	fatal(t, err)
	e.shareWith("web", "*")
	e.register(webEndpoint("a", "v1", &heartbeat{Mtls: true, Tcp: true, Region: "eu"}))
	want := &donav1.ConnectionRules{MtlsRequired: true, Tcp: true, Primary: "a"}
	receive := func(watch donav1.ControlPlane_WatchConfigClient, form donav1.ConfigSnapshot_Form) *donav1.ConfigSnapshot {
		t.Helper()
		frame, err := watch.Recv()
		fatal(t, err)
		want.PrimaryEpoch = frame.Connection.GetPrimaryEpoch()
		if frame.Form != form || !proto.Equal(frame.Connection, want) {
			t.Fatalf("got %v, want %v with %v", frame, form, want)
		}
		return frame
	}
	watch := e.watch(&donav1.WatchConfigRequest{Service: "web", CallerRegion: "eu", AcceptDelta: true})
	full := receive(watch, donav1.ConfigSnapshot_FORM_FULL)
	receive(e.watch(&donav1.WatchConfigRequest{Service: "web", CallerRegion: "eu", LastVersion: full.Version, LastChecksum: full.Checksum}), donav1.ConfigSnapshot_FORM_UNCHANGED)
	waiting := e.register(webEndpoint("b", "v1", &heartbeat{Mtls: true, Tcp: true, Region: "eu"}))
	if delta := receive(watch, donav1.ConfigSnapshot_FORM_DELTA); len(delta.Endpoints) > 0 {
		t.Errorf("callers were given %v", delta.Endpoints)
	}
	if got := waiting.warning(); !strings.Contains(got, "dona policy set web --primary b") {
		t.Errorf("the waiting endpoint was told %q", got)
	}
	want.Primary = ""
	receive(e.watch(&donav1.WatchConfigRequest{Service: "web"}), donav1.ConfigSnapshot_FORM_FULL) // it cannot be placed

	_, err = e.client.SetServicePolicy(ctx(t), &donav1.SetServicePolicyRequest{Service: "web", Primary: "b"})
	fatal(t, err)
	want.Primary = "b"
	if delta := receive(watch, donav1.ConfigSnapshot_FORM_DELTA); !slices.Equal(delta.RemovedEndpoints, []string{"a"}) {
		t.Errorf("the switch is %v", delta)
	}
	if kinds := e.kinds("web"); strings.Count(kinds, "primary.set") != 2 || strings.Count(kinds, "plaintext.set") != 1 {
		t.Errorf("the audit log has %s", kinds)
	}
}

func TestOnlyAnAdminChangesPlaintext(t *testing.T) {
	t.Parallel()
	s := newSite(t, withHeartbeat(time.Hour))
	ci := s.login("/ns/shop/sa/ci").overGRPC
	admin, deployer := gitops{s.edge, donav1.NewDeclarativeClient(s.login("/admin/ann").overGRPC)}, gitops{s.edge, donav1.NewDeclarativeClient(ci)}
	const forbids, allows = "service: web\npolicy: {plaintext: false}", "service: web\npolicy: {plaintext: true}"

	deployer.expectProblems(serviceFile(forbids), "denied=true")
	admin.apply(forbids)
	deployer.expectUnchanged(deployer.export(), withPrune)
	deployer.expectUnchanged("service: web", withPrune)
	deployer.expectProblems(serviceFile(allows), "denied=true")
	deployer.expectProblems(serviceFile("service: web\npolicy: {probe: {plugin: http, config: {path: /orders, expect_body: id}}}"), "denied=true")
	_, setErr := donav1.NewControlPlaneClient(ci).SetServicePolicy(ctx(t), &donav1.SetServicePolicyRequest{Service: "web", Plaintext: new(true)})
	_, deleteErr := donav1.NewControlPlaneClient(ci).DeleteService(ctx(t), &donav1.DeleteServiceRequest{Service: "web"})
	if status.Code(setErr) != codes.PermissionDenied || status.Code(deleteErr) != codes.PermissionDenied {
		t.Errorf("a deployer got %v and %v", setErr, deleteErr)
	}
	if !s.status("web").Config.Connection.GetMtlsRequired() || !strings.Contains(admin.export(), "plaintext: false") {
		t.Errorf("plaintext is not forbidden:\n%s", admin.export())
	}
	admin.apply(allows)
	if !s.status("web").Connections.GetPlaintextAccepted() {
		t.Error("plaintext is still forbidden")
	}
}

func TestStatusShowsPlaintextCallersAndExposedApplications(t *testing.T) {
	t.Parallel()
	e := newEdge(t, withHeartbeat(time.Hour))
	e.register(webEndpoint("old", "v1", &heartbeat{}))
	secured := e.register(webEndpoint("new", "v1", &heartbeat{Mtls: true, ExposedAddress: "0.0.0.0:8080"}))
	fatal(t, secured.stream.Send(&heartbeat{Sequence: 2, PlaintextCallers: []string{"10.0.0.7"}}))
	testwait.Until(t, "the status names the caller", func() bool { return len(e.status("web").Connections.PlaintextCallers) == 1 })
	reply := e.status("web")
	warned := strings.Contains(strings.Join(reply.Warnings, "\n"), "endpoint new is reachable without mTLS at 0.0.0.0:8080")
	if !reply.Connections.PlaintextAccepted || reply.Connections.ExposedAddresses["new"] == "" || !warned {
		t.Errorf("the status has %v and %q", reply.Connections, reply.Warnings)
	}
	_, err := e.client.SetServicePolicy(ctx(t), &donav1.SetServicePolicyRequest{Service: "web", Plaintext: new(false)})
	refused(t, "forbidding", err, codes.FailedPrecondition, "plaintext")
}

func TestInvalidConnectionFieldsAreRejected(t *testing.T) {
	t.Parallel()
	e := newEdge(t, withHeartbeat(time.Hour))
	for _, tc := range []struct {
		field string
		beat  *heartbeat
	}{
		{"exposed_address", &heartbeat{ExposedAddress: "10.0.0.1:80"}},
		{"exposed_address", &heartbeat{Mtls: true, ExposedAddress: "10.0.0.1"}},
		{"plaintext_callers", &heartbeat{PlaintextCallers: []string{"10.0.0.1"}}},
		{"plaintext_callers", &heartbeat{Mtls: true, PlaintextCallers: slices.Repeat([]string{"10.0.0.1"}, 33)}},
		{"plaintext_callers[0]", &heartbeat{Mtls: true, PlaintextCallers: []string{"10.0.0.1:80"}}},
		{"plaintext_callers[0]", &heartbeat{Mtls: true, PlaintextCallers: []string{"fe80::1%\x1b[2J"}}},
	} {
		err := register(tc.field, webEndpoint("a", "v1", tc.beat), codes.InvalidArgument, tc.field).call(ctx(t), e)
		refused(t, tc.beat.String(), err, codes.InvalidArgument, tc.field)
	}
	for field, later := range map[string]*heartbeat{"mtls": {Mtls: true}, "tcp": {Tcp: true}, "exposed_address": {ExposedAddress: "10.0.0.1:80"}} {
		h := e.register(webEndpoint("a", "v1", &heartbeat{}))
		fatal(t, h.stream.Send(later))
		refused(t, "a later "+field, h.ended(), codes.InvalidArgument, field)
	}
}

func TestTCPServiceHasNoReleases(t *testing.T) {
	t.Parallel()
	g := newGitops(t)
	g.register(webEndpoint("a", "v1", &heartbeat{Tcp: true, AutoRollout: true}))
	g.register(webEndpoint("b", "v2", &heartbeat{Tcp: true, AutoRollout: true}))
	_, weightsErr := g.client.SetWeights(ctx(t), &donav1.SetWeightsRequest{Service: "web", Shares: []*donav1.VariantShare{{Variant: "v2", BasisPoints: 10_000}}})
	_, flagErr := g.client.SetFlag(ctx(t), flagRule(func(*donav1.FlagRule) {}))
	_, err := g.client.RegisterArtifact(ctx(t), artifact(nil))
	fatal(t, err)
	release, err := g.client.CreateRelease(ctx(t), &donav1.CreateReleaseRequest{Service: "web", ArtifactId: "web:1", Variant: "v2"})
	fatal(t, err)
	_, deployErr := g.client.StartDeployment(ctx(t), &donav1.StartDeploymentRequest{ReleaseId: release.Id, Strategy: 1})
	for feature, err := range map[string]error{"weights": weightsErr, "routing flags": flagErr, "deployments": deployErr, "rollouts": g.start(start(nil))} {
		if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "TCP service, which cannot have "+feature) {
			t.Errorf("%s: %v", feature, err)
		}
	}
	g.expectProblems(serviceFile("service: web\nrollout: {auto: true}"), "cannot have automatic rollouts")

	g.watchVariant("v2")(donav1.VariantStatus_STATE_HELD)
	_, err = g.client.SetServicePolicy(ctx(t), &donav1.SetServicePolicyRequest{Service: "web", Primary: "b"})
	fatal(t, err)
	g.watchVariant("v2")(donav1.VariantStatus_STATE_SERVING)
	if replaced := g.watchVariant("v1")(donav1.VariantStatus_STATE_HELD); replaced.Stop {
		t.Errorf("the replaced primary is told to stop: %v", replaced)
	}
	if reply := g.status("web"); len(reply.Config.Endpoints) != 2 || reply.Rollout != nil || len(reply.Warnings) > 0 {
		t.Errorf("the status is %v", reply)
	}
}

func TestEarlierRollbackDoesNotStopADatabase(t *testing.T) {
	t.Parallel()
	e := newEdge(t, withHeartbeat(time.Hour))
	instances := []held{e.variant("web", "v1"), e.variant("web", "v2")}
	fatal(t, e.start(start(nil)))
	_, err := e.control("web", donav1.ControlRolloutRequest_ACTION_ROLLBACK, "")
	fatal(t, err)
	e.watchVariant("v2")(donav1.VariantStatus_STATE_QUARANTINED)
	for _, instance := range instances {
		_, err := instance.stream.CloseAndRecv()
		fatal(t, err)
	}
	e.register(webEndpoint("db", "v2", &heartbeat{Tcp: true}))
	_, err = e.client.SetServicePolicy(ctx(t), &donav1.SetServicePolicyRequest{Service: "web", Primary: "db"})
	fatal(t, err)
	if st := e.watchVariant("v2")(donav1.VariantStatus_STATE_SERVING); st.Stop || len(e.status("web").Config.QuarantinedVariants) > 0 {
		t.Errorf("the database is still rolled back: %v", st)
	}
}
