package api_test

import (
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/identity/access"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// transports returns a function per transport that calls an RPC with a JSON request.
func (u *user) transports() map[string]func(method, body string) error {
	all := map[string]func(method, body string) error{
		"HTTP/JSON": func(method, body string) error { _, err := u.json(method, body); return err },
	}
	for name, conn := range map[string]*grpc.ClientConn{"HTTP/gRPC": u.overHTTP, "gRPC": u.overGRPC} {
		if conn == nil {
			continue
		}
		all[name] = func(method, body string) error {
			desc, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(method[1:], "/", ".")))
			fatal(u.t, err)
			md := desc.(protoreflect.MethodDescriptor)
			req := dynamicpb.NewMessage(md.Input())
			fatal(u.t, protojson.Unmarshal([]byte(body), req))
			s, err := conn.NewStream(ctx(u.t), &grpc.StreamDesc{ServerStreams: true}, method)
			fatal(u.t, err)
			_ = s.SendMsg(req) // RecvMsg returns the error
			return s.RecvMsg(dynamicpb.NewMessage(md.Output()))
		}
	}
	return all
}

// TestAuthorizationMatrix calls every RPC with every credential on every transport. The
// expected permissions are listed here, independently of api.Policy.
func TestAuthorizationMatrix(t *testing.T) {
	t.Parallel()
	const (
		anyone   = "Check Watch List GetCaller "
		workload = "RegisterEndpoint ReportStats ClaimTests RenewTests ReportTests StreamAggregatedResources StreamLoadStats "
		worker   = "RegisterWorker WatchSnapshots AcknowledgeSnapshot ReportRuntime AcknowledgeDrain ReportOutcomes "
		checker  = "RegisterChecker StreamCheckTasks ReportObservations CheckerHeartbeat "
		grpcOnly = workload + worker + checker + "Check Watch List IssueSvid SyncPlugins ReadPluginArtifact ListProbeConfigs"
		pins     = "SyncPlugins ReadPluginArtifact ListProbeConfigs "
		watches  = "WatchConfig WatchIngress WatchCallers GetDrainStatus WatchVariant "
		reads    = "ListFlags ListFlagChanges Diff Export GetStatus WatchStatus WatchVariant ListServiceSummaries ListRollouts GetRollout GetReleaseActions GetRolloutRecords ListAuditEntries GetEvidence Explain ListServices ListArtifacts ListReleases GetAttestation "
		viewer   = reads + "GetHost ListPlugins ListProxies ListWorkers ListMembers GetAvailability GetTraffic ListRegions GetAttestationIndex GetResidencyReport ListRecentFlows ListMissingCallers "
		deployer = reads + "Apply SetFlag RevertFlag PasteIntoRule EvaluateChecks CreatePreview StartRollout ControlRollout SetWeights SetServicePolicy RegisterArtifact CreateRelease StartDeployment DeleteService DeleteRelease DeleteArtifact "
		admin    = "all but the data plane's"
		nobody   = "none"
	)
	s := newSite(t)
	for credential, may := range map[string]string{
		"/admin/ann": admin, s.newToken("admin").Token: admin,
		"/svc/dashboard": viewer + "IssueSvid", s.newToken("viewer").Token: viewer,
		"/ns/shop/sa/ci": deployer, s.newToken("deployer", "web").Token: deployer,
		"/svc/web": workload + watches + "IssueSvid", "/ns/shop/sa/web": workload + watches,
		"/prod/worker/w1": worker + "IssueSvid", "/prod/checker/c1": checker + pins + "IssueSvid", "/host/h2": "IssueSvid ReadAuditFile ReadPluginArtifact",
		"/controller/k1": "IssueSvid SyncEndpoints ListSyncedEndpoints SyncVariants ListMissingPods ReportDeletedPods",
		"/person/bob":    "IssueSvid WatchConfig ReportStats",
		extractionToken:  nobody, "": nobody,
	} {
		for transport, call := range s.login(credential).transports() {
			for method, rule := range api.Policy {
				in := func(list string) bool { return slices.Contains(strings.Fields(list), path.Base(method)) }
				want := codes.PermissionDenied
				switch {
				case rule.DevOnly || transport != "gRPC" && in(grpcOnly):
					want = codes.Unimplemented
				case may == nobody:
					want = codes.Unauthenticated
				case in(anyone+may) || may == admin && !in(workload+worker+checker+pins):
					want = codes.OK
				case credential == "/admin/ann" && in("ReportStats"): // as a person
					want = codes.OK
				}
				if method == donav1.Access_CreateApiToken_FullMethodName && access.IsToken(credential) {
					want = codes.PermissionDenied
				}
				body := "{}"
				if own, ok := scopedRequests[path.Base(method)]; ok {
					body = strings.ReplaceAll(own, "$", "web")
				}
				err := call(method, body)
				got := status.Code(err)
				if got == codes.InvalidArgument || got == codes.NotFound || got == codes.FailedPrecondition {
					got = codes.OK // the handler ran
				}
				if got != want {
					t.Errorf("%s as %.24q over %s: %v, want %s", method, credential, transport, err, want)
				}
			}
		}
	}
}

// scopedRequests name the service $ in each RPC of a deployer.
var scopedRequests = func() map[string]string {
	m := map[string]string{
		"SetFlag": `{"rule":{"service":"$","flag":"f"}}`, "DeleteArtifact": `{"artifact_id":"$:1"}`, "DeleteRelease": `{"release_id":"$/1"}`,
		"StartDeployment": `{"release_id":"$/1","canary":{"service":"web"}}`,
	}
	for _, name := range strings.Fields("ListFlags ListFlagChanges RevertFlag PasteIntoRule Export GetStatus WatchStatus WatchVariant ListRollouts GetRollout GetReleaseActions GetRolloutRecords ListAuditEntries GetEvidence Explain ListArtifacts ListReleases GetAttestation EvaluateChecks CreatePreview StartRollout ControlRollout SetWeights SetServicePolicy RegisterArtifact CreateRelease DeleteService") {
		m[name] = `{"service":"$"}`
	}
	return m
}()

func TestDeployerIsConfinedToItsServices(t *testing.T) {
	s := newSite(t)
	s.createServices("web", "web2", "pr-7")
	_, err := s.client.SetSharedService(ctx(t), share(nil))
	fatal(t, err)
	token, everything := s.newToken("deployer", "web", "pr-*").Token, s.newToken("deployer", "*").Token
	for method, rule := range api.Policy {
		if method == donav1.Declarative_Apply_FullMethodName || method == donav1.Declarative_Diff_FullMethodName {
			continue // these return denials as problems; see TestApplyGrantsNoExtraPermissions
		}
		if name := path.Base(method); slices.Contains(rule.Roles, api.Deployer) && scopedRequests[name] == "" && name != "ListServices" && name != "ListServiceSummaries" {
			t.Errorf("%s is missing from scopedRequests", name)
		}
	}
	before := s.written()
	for _, u := range []*user{s.login(token), s.login("/ns/shop/sa/ci")} {
		if list, err := u.json(controlPlane+"ListServices", ""); list != `{"services":["pr-7","web"]}` {
			t.Errorf("ListServices: %s, %v", list, err)
		}
		if list, err := u.json(donav1.Insights_ListServiceSummaries_FullMethodName, ""); strings.Contains(list, "web2") || !strings.Contains(list, `"total":2`) {
			t.Errorf("ListServiceSummaries: %s, %v", list, err)
		}
		for transport, call := range u.transports() {
			for method := range api.Policy {
				name := path.Base(method)
				body, scoped := scopedRequests[name]
				if !scoped {
					continue
				}
				for _, other := range []string{"web2", "missing", "@host", ""} {
					refused(t, transport+" "+name+" "+other, call(method, strings.ReplaceAll(body, "$", other)), codes.PermissionDenied, "this deployer's services")
				}
			}
			for _, c := range []struct {
				name, body string
				want       codes.Code
			}{
				{"CreateRelease", `{"service":"web","artifact_id":"web2:1","variant":"v1"}`, codes.InvalidArgument},
				{"StartDeployment", `{"release_id":"web/1","strategy":3,"canary":{"service":"web2","stable_variant":"v1","steps":[100],"step_seconds":9}}`, codes.InvalidArgument},
				{"SetServicePolicy", `{"service":"web","clear_residency":true}`, codes.PermissionDenied},
				{"SetServicePolicy", `{"service":"web","residency":{"allowed_regions":["us"]}}`, codes.PermissionDenied},
				{"SetServicePolicy", `{"service":"web","audit_per_batch":false}`, codes.PermissionDenied},
				{"DeleteService", `{"service":"web"}`, codes.PermissionDenied}, // would lift the sharing rule
				{"SetServicePolicy", `{"service":"web","probe":"http","probe_config":{"password":"secret:KEY"}}`, codes.PermissionDenied},
				{"SetServicePolicy", `{"service":"web","strategy_config":{"a":[{"b":"secret:KEY"}]}}`, codes.PermissionDenied},
				{"SetServicePolicy", `{"service":"web","probe":"http","probe_config":{"allow":["loopback"]}}`, codes.PermissionDenied},
				{"StartDeployment", `{"release_id":"web/1","canary":{"analysis":[{"prometheus_url":"http://unlisted.invalid"}]}}`, codes.PermissionDenied},
				{"StartRollout", `{"service":"web","analysis":[{"config":{"key":"secret:KEY"}}]}`, codes.PermissionDenied},
				{"StartDeployment", `{"release_id":"web/1","canary":{"analysis":[{"config":{"key":"secret:KEY"}}]}}`, codes.PermissionDenied},
			} {
				refused(t, transport+" "+c.body, call(controlPlane+c.name, c.body), c.want, "")
			}
		}
	}
	_, err = s.login(everything).json(controlPlane+"GetAttestation", `{"service":"@host"}`)
	refused(t, "the host's chain", err, codes.PermissionDenied, "")
	if s.written() != before {
		t.Error("a denied request changed the store")
	}
}

func TestRESTAndMetricsPermissions(t *testing.T) {
	s := newSite(t)
	_, err := controlplanev1.NewPoolAdminClient(s.conn).PublishConfig(ctx(t), &controlplanev1.PublishConfigRequest{Yaml: poolDocument})
	fatal(t, err)
	cases := map[string][4]int{ // 400 and 404 come from the handlers
		"/admin/ann": {200, 400, 404, 200}, s.newToken("admin").Token: {200, 400, 404, 200}, extractionToken: {200, 400, 404, 401},
		s.newToken("viewer").Token: {200, 403, 403, 200}, s.newToken("deployer", "web").Token: {403, 403, 403, 403},
		"/svc/web": {401, 401, 401, 403}, "/prod/worker/w1": {401, 401, 401, 403}, "/prod/checker/c1": {401, 401, 401, 403}, "/host/h2": {401, 401, 401, 403},
		"/no/role": {401, 401, 401, 401}, "wrong": {401, 401, 401, 401}, "": {401, 401, 401, 401},
	}
	for credential, want := range cases {
		u := s.login(credential)
		for i, route := range []string{"GET /v1/availability", "POST /v1/extractions", "GET /v1/extractions/x", "GET /metrics"} {
			method, path, _ := strings.Cut(route, " ")
			if got, _ := u.send(method, path, nil); got != want[i] {
				t.Errorf("%s as %.24q: %d, want %d", route, credential, got, want[i])
			}
		}
	}
	if n := s.ended(controlplanev1.PoolAdmin_GetAvailability_FullMethodName); int(n) != len(cases) {
		t.Errorf("%v of %d requests were counted", n, len(cases))
	}
}

func TestMappedIdentities(t *testing.T) {
	s := newSite(t)
	for id, want := range map[string]string{
		"/ns/shop/sa/cart": `["workload"],"services":["cart"]`, "/ns/shop/sa/ci": `["deployer"],"services":["web","pr-*"]`,
		"/ns/egress/sa/gateway": `["worker"]`, "/people/root": `["admin"]`, "/svc/root": `["workload"],"services":["root"]`,
	} {
		if got, err := s.login(id).json(getCaller, "{}"); got != `{"actor":"spiffe://example.org`+id+`","roles":`+want+"}" {
			t.Errorf("%s: %s, %v", id, got, err)
		}
	}
	for id, cause := range map[string]string{"/ns/shop/sa/cart/more": "identity.roles_file", "/ns/shop/sa/No_Service": "invalid service name"} {
		_, err := s.login(id).json(getCaller, "{}")
		refused(t, id, err, codes.Unauthenticated, cause)
	}
	cart := s.login("/ns/shop/sa/cart")
	registering(t, cart.overGRPC, "cart", "a")
	_, err := cart.json(controlPlane+"WatchConfig", `{"service":"cart","caller_service":"web"}`)
	refused(t, "another service's name", err, codes.PermissionDenied, "caller_service")
	renewed, err := donav1.NewIdentityClient(s.login("/svc/dashboard").overGRPC).IssueSvid(ctx(t), &donav1.IssueSvidRequest{CsrPem: newCSR(t)})
	if renewed.GetSpiffeId() != "spiffe://example.org/svc/dashboard" {
		t.Errorf("renewal: %v", err)
	}
}

func TestInvalidRolesFile(t *testing.T) {
	const id = "id: spiffe://example.org/ns/a, "
	for rule, want := range map[string]string{
		id + "role: root": "role", id + "role: deployer": "1 to 64", id + "role: viewer, services: [a]": "only to the deployer",
		id + "role: deployer, services: [a*b]": "services[0]", id + "role: worker": "environment", id + "role: admin, name: a": "has a name",
		id + "role: workload, name: A_b": "service name", id + "role: admin}, {" + id + "role: viewer": "repeats", "role: admin": "is required",
		"id: spiffe://other.org/a, role: admin": "spiffe://example.org/", "id: spiffe://example.org/admin/*, role: viewer": "individually",
	} {
		_, err := access.LoadMapping(tempFile(t, "identities: [{"+rule+"}]"), domain)
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "file:1:") {
			t.Errorf("%s: %v, want %q", rule, err, want)
		}
	}
}

func TestRevokedCertificateOnEveryTransport(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.createServices("web")
	u := s.login("/admin/bob")
	expectEnd := u.watchAll()
	s.revoked.ids.Store("spiffe://example.org/admin/bob", true)
	s.revoked.changed()
	expectEnd("revoked")
	for transport, call := range s.login("/admin/bob").transports() {
		refused(t, transport, call(getCaller, "{}"), codes.Unauthenticated, "revoked")
	}
	for _, path := range []string{"/metrics", "/v1/availability"} {
		if code, _ := u.send(http.MethodGet, path, nil); code != http.StatusUnauthorized {
			t.Errorf("%s returned %d", path, code)
		}
	}
	s.createServices("other") // other admins are unaffected
}

// Mass-failure protection would keep five or more endpoints whose streams merely broke.
func TestRevocationRemovesAllEndpointsImmediately(t *testing.T) {
	s := newSite(t)
	client := donav1.NewControlPlaneClient(s.login("/svc/web").overGRPC)
	var streams []donav1.ControlPlane_RegisterEndpointClient
	for i := range 10 {
		stream, err := client.RegisterEndpoint(ctx(t))
		fatal(t, err)
		fatal(t, stream.Send(&donav1.EndpointHeartbeat{Service: "web", EndpointId: fmt.Sprint("e", i), Address: "127.0.0.1:80", Variant: "v1"}))
		_, err = stream.Header()
		fatal(t, err)
		streams = append(streams, stream)
	}
	s.revoked.ids.Store("spiffe://example.org/svc/web", true)
	s.revoked.changed()
	for i, stream := range streams {
		if err := stream.RecvMsg(&donav1.RegisterAck{}); err == nil {
			t.Fatal("a revoked stream ended without an error")
		}
		drain, err := donav1.NewControlPlaneClient(s.conn).GetDrainStatus(ctx(t), &donav1.GetDrainStatusRequest{Service: "web", EndpointId: fmt.Sprint("e", i)})
		if err != nil || !drain.Withdrawn {
			t.Errorf("endpoint %d is still listed (error: %v)", i, err)
		}
	}
}
