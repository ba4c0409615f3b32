//go:build linux

package boundaries

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona/donagrpc"
)

func (l logLine) isLocal() bool { return l.region == l.callerRegion }

// awaitWindow waits until check accepts 300 consecutive new lines of those that match.
func (s *shop) awaitWindow(match func(logLine) bool, check func([]logLine) error) {
	s.Helper()
	const window = 300
	from := s.log.length()
	systest.Eventually(s, func() error {
		lines := s.log.since(from, match)
		if len(lines) < window {
			return fmt.Errorf("the servers got %d of %d calls", len(lines), window)
		}
		return check(lines[len(lines)-window:])
	})
}

// stayLocal accepts lines of which a share within the limits was served in its caller's region.
func stayLocal(least, most float64) func([]logLine) error {
	return func(lines []logLine) error {
		all := len(lines)
		distant := len(slices.DeleteFunc(lines, logLine.isLocal))
		if share := 1 - float64(distant)/float64(all); share < least || share > most {
			return fmt.Errorf("%d of %d calls left their caller's region", distant, all)
		}
		return nil
	}
}

// Neither a service nor a process has a setting for this.
func TestCallsPreferTheirRegion(t *testing.T) {
	s := newCluster(t)
	for _, service := range slices.Backward(chain) {
		s.deploy(service, "v1", regions...)
	}
	s.startEdge(euWest)
	s.startEdge(usEast)
	s.defineRegions()
	s.openForOrders()
	s.awaitWindow(func(logLine) bool { return true }, stayLocal(1, 1))

	s.stage("a strategy decides")
	toPay := func(l logLine) bool { return l.service == "pay" }
	s.dona("policy set pay --strategy least-connections")
	s.awaitWindow(toPay, stayLocal(0.2, 0.7))
	s.dona("policy set pay --strategy default")
	s.awaitWindow(toPay, stayLocal(1, 1))

	s.stage("a small region spills over")
	toPayInEU := func(l logLine) bool { return toPay(l) && inEU(l.origin) }
	added := s.deploy("pay", "v1", slices.Repeat([]string{euCentral}, 4)...)
	s.awaitWindow(toPayInEU, stayLocal(0.2, 0.45)) // one of six endpoints keeps a third
	each(added, (*instance).stop)

	s.stage("the version comes first")
	s.dona("policy set pay --hold-new-variants")
	s.deploy("pay", "v2", euCentral)
	s.dona("rollout weights pay v1=50 v2=50")
	s.awaitWindow(toPayInEU, func(lines []logLine) error {
		stable := slices.DeleteFunc(lines, func(l logLine) bool { return l.variant != "v1" })
		if n := len(stable); n < 100 || n > 200 {
			return fmt.Errorf("v1 got %d of %d calls", n, len(lines))
		}
		return stayLocal(1, 1)(stable)
	})
	s.dona("rollout weights pay v1=100")

	s.stage("the local endpoint refuses connections")
	s.find("pay", "v1", euWest)[0].closePort()
	s.awaitServed(euWest, "pay", "v1", euCentral)
	s.awaitOrders(euWest, usEast)
	s.expectNoFailures()
	s.expectNothingLeft(0)
}

// The servers respond with their real region.
func TestGRPCCallsPreferTheirRegion(t *testing.T) {
	s := newCluster(t)
	s.defineRegions()
	s.serveGRPC("v1", euWest)
	s.serveGRPC("v1", euCentral)
	for region, declares := range map[string]string{euWest: euWest, euCentral: ""} { // the second is placed by its address
		caller := s.newInstance("shop", "v1", region)
		caller.declares = declares
		caller.dial()
		conn, err := grpc.NewClient("dona:///web", grpc.WithResolvers(donagrpc.Resolver(caller.client, donagrpc.Config{})),
			grpc.WithTransportCredentials(insecure.NewCredentials()))
		s.Must(err)
		s.Cleanup(func() { _ = conn.Close() })
		callsStayLocal := func() error {
			served := map[string]int{}
			for range 100 {
				var response wrapperspb.StringValue
				if err := conn.Invoke(t.Context(), "/web.Web/Where", &wrapperspb.StringValue{}, &response); err != nil {
					return err
				}
				served[response.Value]++
			}
			if !maps.Equal(served, map[string]int{region: 100}) {
				return fmt.Errorf("the calls from %s were served in %v", region, served)
			}
			return nil
		}
		systest.Eventually(s, callsStayLocal)
		s.dona("flag set web " + region + " --type bool --default false") // a delta must not lose the caller's region
		s.awaitWatchers()
		s.Must(callsStayLocal())
	}
}
