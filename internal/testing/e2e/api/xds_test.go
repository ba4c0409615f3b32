//go:build linux

package api

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// xdsSite is two mTLS hosts on one Redis, an agent, and a stock client per language.
type xdsSite struct {
	*sandbox
	hosts    [2]*shell.Process
	admin    donav1.ControlPlaneClient
	registry *dona.Client
	clients  []*xdsClient
}

// TestXDS checks the result of every call, so an unexpected failure, or a response from
// an endpoint in a forbidden region, fails the test at any stage.
func TestXDS(t *testing.T) {
	s := &xdsSite{sandbox: newSandbox(t, "redis-server", "node", "npm")}
	commands := s.xdsCommands()
	s.startCluster()
	s.Settle("dona policy set web --region eu")
	s.serveName(s.registry, "v1", "eu", nil)
	s.serveName(s.registry, "v1.us", "us", nil)
	for name, command := range commands {
		s.clients = append(s.clients, s.startXDSClient(name, command))
	}
	s.converge(s.clients, "", "v1", "14") // a slow start can outlast a client's own timers
	s.callAll(s.clients, `"dona-regions":"us"`, denied)

	s.promote()
	s.rollBack()
	s.routeByFlags()
	s.restartHosts()
	s.changeStrategy()
	s.deny()
	s.expect(s.Sh("dona attest fetch web --out report; dona attest verify report --no-memory --key a/data/attestation.pem"), "no per-decision records", "/svc/shop")
}

func (s *xdsSite) expect(output string, texts ...string) {
	s.Helper()
	for _, text := range texts {
		if !strings.Contains(strings.Join(strings.Fields(output), " "), text) {
			s.Fatalf("no %q in:\n%s", text, output)
		}
	}
}

func (s *xdsSite) startCluster() {
	a, b := s.StartTwoHosts()
	s.hosts = [2]*shell.Process{s.Attach(a.Process), s.Attach(b.Process)}
	s.admin = donav1.NewControlPlaneClient(a.Conn)
	s.Host += "," + b.GRPC
	s.Export("DONA_HOST="+s.Host, "https_proxy=", "HTTPS_PROXY=", "grpc_proxy=")
	s.Enroll("web")
	s.Enroll("shop")
	s.registry = s.DialSDK("web")
	s.Background("agent", "dona svid agent --socket run/agent.sock --out id-shop").WaitForOutput("/svc/shop")
	s.Sh("dona xds bootstrap --socket run/agent.sock --region eu > xds.json")
}

// promote gives the canary traffic in the same moment that clients first learn of it.
func (s *xdsSite) promote() {
	const start = "dona rollout start web --stable v1 --canary v2 --gate threshold --steps 30.5,100 --step 1s"
	s.expect(s.callDuring(s.clients, start, "v1"), "PENDING")
	s.serveName(s.registry, "v2.us", "us", nil)
	s.serveName(s.registry, "v2", "eu", nil)
	s.expect(s.callDuring(s.clients, "dona rollout watch web", "v1", "v2"), "PROMOTED")
	s.converge(s.clients, "", "v2", "v1")
}

// rollBack uses the reports of one client at a time.
func (s *xdsSite) rollBack() {
	const start = "dona rollout start web --stable v2 --gate threshold --steps 50,100 --step 10m --watch --canary "
	for one := range slices.Chunk(s.clients, 1) {
		failing, unreachable := "failing-"+one[0].name, "unreachable-"+one[0].name
		s.serveName(s.registry, failing, "eu", errors.New("injected failure"))
		s.expect(s.callDuring(one, start+failing, "v2", appError), "ROLLED_BACK")
		s.converge(one, "", "v2", appError)

		s.registerName(s.registry, unreachable, "eu", s.Address())
		s.expect(s.callDuring(one, start+unreachable, "v2"), "ROLLED_BACK")
	}
	s.converge(s.clients, "", "v2", appError)
}

func (s *xdsSite) routeByFlags() {
	for _, text := range []string{
		`flag: "age" targeting {attribute: "age" operator: OPERATOR_NUM_GT values: "17" variant: "v1"}`,
		`flag: "beta"
		targeting {attribute: "Plan" values: ["pro", "team"] variant: "v1"}
		targeting {attribute: "country" operator: OPERATOR_NOT_IN values: ["CH", "DE"] variant: "v1"}
		targeting {attribute: "email" operator: OPERATOR_CONTAINS values: "+test" variant: "v1"}`,
		`flag: "both" targeting {variant: "v1" conditions {attribute: "os" values: "ios"}
		conditions {attribute: "app" operator: OPERATOR_STARTS_WITH values: "1." negate: true}}`,
	} {
		rule := &donav1.FlagRule{}
		s.Must(prototext.Unmarshal([]byte(`service: "web" `+text), rule))
		systest.Eventually(s, func() error {
			_, err := s.admin.SetFlag(s.Context(), &donav1.SetFlagRequest{Rule: rule})
			return err
		})
	}
	s.converge(s.clients, `"os":"ios"`, "v1", "v2")
	for metadata, want := range map[string]string{
		``: "v2", `"plan":"free"`: "v2", `"age":"30"`: "v2", `"country":"FR"`: "v1", `"country":"DE"`: "v2", `"email":"a+test@b"`: "v1", `"email":"a@b"`: "v2",
		`"plan":"team"`: "v1", `"os":"ios","app":"2.0"`: "v1", `"os":"ios","app":"1.9"`: "v2", `"app":"2.0"`: "v2",
	} {
		s.callAll(s.clients, metadata, want)
	}
	for host := range strings.SplitSeq(s.Host, ",") {
		s.AwaitOutput("dona status web --host "+host, "xDS clients ignore flag age")
	}
}

// restartHosts kills one host and stops the other, so that each serves alone, and for a
// while neither does.
func (s *xdsSite) restartHosts() {
	s.hosts[0].SignalGroup(syscall.SIGKILL)
	s.hosts[0].ExpectExit(-1)
	s.Settle("dona rollout weights web v1=100")
	s.converge(s.clients, "", "v1", "v2")
	s.hosts[1].SignalGroup(syscall.SIGTERM)
	s.hosts[1].ExpectExit(0)
	s.converge(s.clients, "", "v1")
	s.Must(s.hosts[0].Start())
	s.AwaitOutput("dona services", "web")
	s.serveName(s.registry, "v3", "eu", nil)
	s.expect(s.callDuring(s.clients, "dona rollout start web --stable v1 --canary v3 --gate threshold --steps 100 --step 1s --watch", "v1", "v3"), "PROMOTED")
	s.converge(s.clients, "", "v3", "v1")
}

func (s *xdsSite) changeStrategy() {
	s.serveName(s.registry, "v3.b", "eu", nil)
	s.Settle("dona policy set web --strategy consistent-hash")
	for one := range slices.Chunk(s.clients, 1) {
		if one[0].name == legacyPython {
			continue // the calls below show that it survives
		}
		// Each unit stays on one endpoint, and both endpoints have units.
		unit, sticky := 0, map[string]int{}
		systest.Until(s, "calls to be hashed by unit", func() bool {
			unit++
			if served := slices.Compact(s.callAll(one, fmt.Sprintf(`"dona-unit":"%d"`, unit), "v3", "v3.b")); len(served) == 1 {
				sticky[served[0]]++
			} else {
				clear(sticky)
			}
			return sticky["v3"] > 1 && sticky["v3.b"] > 1
		})
	}
	s.Settle("dona rollout weights web v2=100")
	s.converge(s.clients, "", "v2", "v3", "v3.b")
	s.AwaitOutput("dona status web", "3 of 3 on version")
}

// deny allows UNAVAILABLE during a change, since endpoints and routes arrive separately.
func (s *xdsSite) deny() {
	last := "v2"
	for _, step := range [][2]string{
		{"dona policy set web --region mars --force", denied},
		{"dona policy set web --region us", "v2.us"},
		{"dona share set web --consumer billing --force", denied},
		{"dona share set web --consumer shop --region eu", "v2.us"},
		{"dona svid revoke svc/shop", denied},
	} {
		s.Settle(step[0])
		s.converge(s.clients, "", step[1], last, "14")
		last = step[1]
	}
}
