package api_test

import (
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestBalancingRequiresAnAdminInFilesAndTheAPI(t *testing.T) {
	t.Parallel()
	s := newSite(t, withHeartbeat(time.Hour))
	as := func(id string) gitops { return gitops{s.edge, donav1.NewDeclarativeClient(s.login(id).overGRPC)} }
	admin, deployer := as("/admin/ann"), as("/ns/shop/sa/ci")
	set := func(id, settings string) error {
		_, err := s.login(id).json(controlPlane+"SetServicePolicy", `{"service":"web",`+settings+`}`)
		return err
	}
	expectBalanced := func(want bool) {
		t.Helper()
		if got := s.status("web").Connections.GetBalanced(); got != want {
			t.Fatalf("balanced is %t, want %t", got, want)
		}
	}
	const file, denied = "service: web\npolicy: {strategy: round-robin}", "denied=true"
	server := &edge{t: t, client: donav1.NewControlPlaneClient(s.login("/svc/web").overGRPC)}
	server.register(webEndpoint("a", "v1", &heartbeat{Tcp: true}))

	deployer.expectProblems(serviceFile(file), denied)
	refused(t, "a strategy", set("/ns/shop/sa/ci", `"strategy":"round-robin"`), codes.PermissionDenied, "admin role")
	refused(t, "the probe", set("/ns/shop/sa/ci", `"primary_by_probe":false`), codes.PermissionDenied, "primary_by_probe")
	expectBalanced(false)

	admin.apply(file)
	expectBalanced(true)
	deployer.expectUnchanged(file)
	deployer.expectProblems(serviceFile("service: web\npolicy: {strategy: default}"), denied)
	admin.apply("service: web\npolicy: {strategy: default}")
	expectBalanced(false)

	fatal(t, set("/admin/ann", `"strategy":"round-robin"`))
	expectBalanced(true)
}
