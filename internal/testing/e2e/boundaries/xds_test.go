//go:build linux

package boundaries

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

// The client's servers respond with their real region, so its results are their log.
func TestStockXDSClient(t *testing.T) {
	s := newCluster(t)
	s.defineRegions()
	servers := map[string]*dona.Registration{}
	for _, region := range regions {
		servers[region] = s.serveGRPC("v1", region)
	}
	program := s.Checkout(".cache/systest/xds-client-boundaries")
	build := exec.Command("go", "build", "-C", "../api/testdata/xds", "-buildvcs=false", "-ldflags=-s -w", "-o", program, ".")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	s.Background("agent", "dona svid agent --identity '' --bootstrap %s --ca-file %s --socket run/agent.sock --out %s",
		s.cluster.Hosts[0].Bootstrap, s.cluster.Bundle, s.identity("shop")).WaitForOutput("/svc/shop")
	eu, us := s.startXDSClient(program, euWest), s.startXDSClient(program, usEast)
	eu.awaitOnly(euWest)
	s.spreadCalls("web")
	eu.await(euWest, euCentral)
	us.await(usEast)

	s.stage("a mistyped region")
	typo := s.startXDSClient(program, "eu-wst")
	if results := slices.Compact(typo.call()); !slices.Equal(results, []string{permissionDenied}) {
		t.Errorf("the calls of an unplaced client must be denied, got %v", results)
	}
	s.UntilPrinted("dona region set eu-wst", "dona status web")
	s.dona("region set eu-wst --boundary eu")
	typo.await(euWest)

	s.stage("a canary outside")
	s.dona("policy set web --hold-new-variants")
	s.serveGRPC("v2", usEast)
	s.dona("rollout start web --stable v1 --canary v2 --steps 50,100 --step 1h")
	s.UntilPrinted("PROGRESSING", "dona rollout status web")
	s.awaitWatchers()
	eu.expectNoErrors()
	s.dona("rollout abort web")

	s.stage("the hosts fail over")
	s.cluster.Hosts[0].Kill()
	systest.Must(t, servers[euCentral].Close(t.Context()))
	eu.awaitOnly(euWest)

	s.stage("no endpoint inside")
	systest.Must(t, servers[euWest].Close(t.Context()))
	eu.awaitOnly(permissionDenied)
	us.await(usEast)

	s.serveGRPC("v1", euCentral)
	eu.awaitOnly(euCentral)
	systest.Until(t, "the attestation to list the xDS clients as a gap", func() bool { return s.attest().hasGap(residency.XDS) })
}

// permissionDenied is how the client prints that gRPC status.
const permissionDenied = "7"

// serveGRPC registers an endpoint of web that responds with its region.
func (s *shop) serveGRPC(variant, region string) *dona.Registration {
	i := s.newInstance("web", variant, region)
	listener, err := net.Listen("tcp", i.address())
	s.Must(err)
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		if err := stream.RecvMsg(&wrapperspb.StringValue{}); err != nil {
			return err
		}
		return stream.SendMsg(wrapperspb.String(region))
	}))
	go func() { _ = server.Serve(listener) }()
	s.Cleanup(server.Stop)
	i.dial()
	i.register()
	i.awaitHost()
	return i.registration
}

type xdsClient struct {
	*testing.T
	region string
	call   func() []string // makes ten calls, and returns the region or the status code of each
}

func (s *shop) startXDSClient(program, region string) *xdsClient {
	s.Sh("dona xds bootstrap --socket run/agent.sock --region %[1]s >%[1]s.json", region)
	cmd := s.Command(fmt.Sprintf("GRPC_XDS_BOOTSTRAP=%[1]s.json https_proxy= HTTPS_PROXY= exec %[2]q 2>logs/xds-%[1]s.log", region, program))
	input, inErr := cmd.StdinPipe()
	output, outErr := cmd.StdoutPipe()
	s.Must(errors.Join(inErr, outErr, cmd.Start()))
	s.Cleanup(func() { _ = cmd.Wait() })
	lines := bufio.NewReader(output)
	return &xdsClient{s.T, region, func() []string {
		_, writeErr := fmt.Fprintln(input, "{}")
		line, readErr := lines.ReadString('\n')
		s.Must(errors.Join(writeErr, readErr))
		results := strings.Fields(line)
		if inEU(region) && slices.Contains(results, usEast) {
			s.Fatalf("a call left the EU: %v", results)
		}
		return results
	}}
}

// await calls until each of the regions has served.
func (c *xdsClient) await(regions ...string) {
	c.Helper()
	systest.Until(c, fmt.Sprint(regions, " to serve the client in ", c.region), func() bool {
		results := c.call()
		regions = slices.DeleteFunc(regions, func(region string) bool { return slices.Contains(results, region) })
		return len(regions) == 0
	})
}

// awaitOnly calls until 30 calls in a row have one result.
func (c *xdsClient) awaitOnly(want string) {
	c.Helper()
	systest.Eventually(c, func() error {
		if got := slices.Compact(slices.Concat(c.call(), c.call(), c.call())); !slices.Equal(got, []string{want}) {
			return fmt.Errorf("the client in %s got %v, want only %s", c.region, got, want)
		}
		return nil
	})
}

func (c *xdsClient) expectNoErrors() {
	c.Helper()
	for range 10 {
		if results := c.call(); slices.ContainsFunc(results, func(r string) bool { return !slices.Contains(regions, r) }) {
			c.Fatalf("calls failed in %s: %v", c.region, results)
		}
	}
}
