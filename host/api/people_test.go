package api_test

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestOnlyANamedPersonMayWatch(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.createServices("web", "open")
	consumers := []string{"*", "bob", "person/alice", "admin/carol", "person/ci-dan"}
	_, err := s.client.SetSharedService(ctx(t), &donav1.SetSharedServiceRequest{Service: "web", Consumers: consumers})
	fatal(t, err)
	for _, c := range []struct {
		identity, as, service string
		want                  codes.Code
	}{
		{"/person/alice", "", "web", codes.OK},
		{"/person/alice", "person/alice", "web", codes.OK},
		{"/admin/carol", "admin/carol", "web", codes.OK},
		{"/person/ci-dan", "person/ci-dan", "web", codes.OK}, // a deployer of another service
		{"/admin/ann", "bob", "web", codes.OK},
		{"/person/alice", "", "open", codes.PermissionDenied},
		{"/person/ci-dan", "", "open", codes.PermissionDenied},
		{"/admin/ann", "admin/ann", "open", codes.PermissionDenied},
		{"/admin/ann", "admin/ann", "web", codes.PermissionDenied},
		{"/admin/ann", "admin/carol", "web", codes.PermissionDenied},
		{"/admin/alice", "person/alice", "web", codes.PermissionDenied},
		{"/person/bob", "", "web", codes.PermissionDenied},
		{"/person/bob", "bob", "web", codes.PermissionDenied},
		{"/person/root", "bob", "web", codes.PermissionDenied}, // the pattern */root makes no admin of it
		{"/svc/alice", "person/alice", "web", codes.PermissionDenied},
		{"/person/alice", "people/alice", "web", codes.InvalidArgument},
	} {
		client := donav1.NewControlPlaneClient(s.login(c.identity).overGRPC)
		watch, err := client.WatchConfig(ctx(t), &donav1.WatchConfigRequest{Service: c.service, CallerService: c.as})
		fatal(t, err)
		if _, err := watch.Recv(); status.Code(err) != c.want {
			t.Errorf("%s watches %s as %q: %v, want %s", c.identity, c.service, c.as, err, c.want)
		}
	}
}

func TestPeopleInRequests(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.createServices("web")
	for _, name := range []string{"person/", "person/*", "person/a/b", "svc/web", "/person/alice", "host/h1"} {
		_, err := s.client.SetSharedService(ctx(t), &donav1.SetSharedServiceRequest{Service: "web", Consumers: []string{name}})
		refused(t, name, err, codes.InvalidArgument, "consumers[0]")
	}
	_, err := s.login(s.newToken("admin").Token).json(donav1.HostAdmin_CreateToken_FullMethodName, `{"path":"person/alice"}`)
	refused(t, "a person's identity for an API token", err, codes.PermissionDenied, "")

	client := donav1.NewControlPlaneClient(s.login("/person/alice").overGRPC)
	_, err = client.ReportStats(ctx(t), &donav1.StatsBatch{Calls: []*donav1.CallOutcome{{Service: "web", CallerService: "alice"}}})
	refused(t, "a report as a service", err, codes.PermissionDenied, "calls[0].caller_service")
}
