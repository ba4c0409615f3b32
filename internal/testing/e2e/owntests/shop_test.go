//go:build linux

// Package owntests tests --test with a real host and node --test. The servers' own log shows what each
// version has received.
package owntests

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestMain(m *testing.M) { shell.Main(m) }

const suite = "BASE_URL={url} RUN={run} node --test --test-reporter junit --test-reporter-destination {report} suite.mjs"

// A shop is the service web on a host with mTLS.
type shop struct {
	*shell.Sandbox
	cluster  *systest.Cluster
	identity string
}

func newSandbox(t *testing.T) *shop {
	s := &shop{Sandbox: shell.New(t, "node")}
	s.Must(os.CopyFS(s.Path(), os.DirFS("testdata/shop")))
	return s
}

func newShop(t *testing.T) *shop {
	s := newSandbox(t)
	s.startHost("")
	return s
}

func (s *shop) startHost(settings string) {
	s.cluster = s.StartClusterOn(nil, settings, "host")
	s.identity = s.cluster.Enroll("web", "svc/web")
	s.Export("DONA_HOST="+s.cluster.Hosts[0].GRPC, "DONA_IDENTITY="+s.cluster.Admin)
}

func (s *shop) launch(version, test, flags string) *shell.Process {
	p := s.Background(version, "dona run web --identity %s --variant %s --test '%s' %s -- node server.mjs %[2]s", s.identity, version, test, flags)
	s.Cleanup(func() {
		if s.Failed() {
			s.Logf("log of %s:\n%s", p.Name, p.Output())
		}
	})
	return p
}

// startFirst starts v1, which must skip its tests.
func (s *shop) startFirst(flags string) *shell.Process {
	p := s.launch("v1", suite, flags)
	p.WaitForOutput("the tests are skipped")
	return p
}

// startProxy returns a function that requests /visit as a new visitor of shop.test.
func (s *shop) startProxy() (visit func() string) {
	address := s.Address()
	s.Background("proxy", "dona proxy --identity %s --service web --listen %s", s.cluster.Enroll("edge", "svc/edge"), address)
	visit = func() string {
		req, _ := http.NewRequest(http.MethodGet, "http://"+address+"/visit", nil)
		req.Host = "shop.test"
		resp, err := http.DefaultTransport.RoundTrip(req)
		if err != nil {
			return err.Error()
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body)
		return string(body)
	}
	systest.Until(s, "v1 serves through the proxy", func() bool { return strings.Contains(visit(), `"v1"`) })
	return visit
}

func (s *shop) rollout() *donav1.RolloutStatus {
	reply, _ := donav1.NewControlPlaneClient(s.cluster.Hosts[0].Conn).GetStatus(s.Context(), &donav1.GetStatusRequest{Service: "web"})
	return reply.GetRollout() // nil after an error
}

// awaitPass returns the tests' summary once the version's rollout has passed them.
func (s *shop) awaitPass(version string) (summary *donav1.TestSummary) {
	s.Helper()
	systest.Eventually(s, func() error {
		r := s.rollout()
		if r.GetCanaryVariant() != version || r.GetState() != donav1.RolloutStatus_STATE_PROGRESSING {
			return fmt.Errorf("the rollout is %v", r)
		}
		summary = r.GetTests()
		return nil
	})
	return summary
}

// received returns the versions that got a request for a path, in order.
func (s *shop) received(path string) (versions []string) {
	for line := range strings.Lines(s.Read("requests.log")) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[1] == path {
			versions = append(versions, fields[0])
		}
	}
	return versions
}

func (s *shop) expectRuns(versions ...string) {
	s.Helper()
	if got := s.received("/begin"); !slices.Equal(got, versions) {
		s.Errorf("the suite ran on %q, want %q", got, versions)
	}
}

func (s *shop) expectNoVisitor(version string) {
	s.Helper()
	if slices.Contains(s.received("/visit"), version) {
		s.Errorf("%s had a visitor", version)
	}
}
