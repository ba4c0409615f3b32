//go:build linux

package mtls

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// debianPython has the package python3-grpcio, which another python3 on the PATH may lack.
const debianPython = "/usr/bin/python3"

// TestExampleAndPythonClient calls examples/grpc-service with its own client, and with grpcio and an agent's SVID.
func TestExampleAndPythonClient(t *testing.T) {
	if exec.Command(debianPython, "-c", "import grpc").Run() != nil {
		t.Skip("missing tool: python3-grpcio")
	}
	a := newApplication(t, "a")
	example := fmt.Sprintf("%s -host %s", systest.Build(t, "examples/grpc-service"), a.hosts)
	server := a.Background("greeter", "%s -variant v1 -identity %s", example, a.cluster.Enroll("greeter", "svc/greeter"))
	server.WaitForOutput("serving v1 at ")
	_, rest, _ := strings.Cut(server.Output(), "serving v1 at ")
	address := strings.Fields(rest)[0]
	a.UntilPrinted("answered map[v1:3] failed 0", fmt.Sprintf("%s -call 3 -identity %s", example, a.cluster.Enroll("web", "svc/web")))
	server.WaitForOutput("web called for user-2")

	a.Write("token", a.dona("svid token create --service reports"))
	a.Background("agent", "dona svid agent --token-file token --ca-file %s --socket run/agent.sock --out id", a.cluster.Bundle)
	greet := fmt.Sprintf("%s %s %s id", debianPython, a.Checkout("internal/testing/e2e/mtls/testdata/greet.py"), address)
	a.AwaitOutput(greet, "OK")
	server.WaitForOutput("reports called for user-7")
	a.dona("share set greeter --consumer web --force")
	a.UntilPrinted("PERMISSION_DENIED greeter is not shared with reports", greet)
	a.dona("share set greeter --consumer web,reports")
	a.UntilPrinted("OK", greet)
	a.dona("svid revoke svc/reports")
	a.UntilPrinted("UNAVAILABLE", greet)
}
