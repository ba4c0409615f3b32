//go:build linux

package boundaries

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

const (
	edgeService   = "edge"
	orderInterval = 30 * time.Millisecond
	customers     = 40
)

// An edge is dona proxy in one region, with that region's customers.
type edge struct {
	*systest.Process
	name            string
	region, address string
	link            *systest.Link
	transport       *http.Transport
	stopCustomers   func() // nil while none are ordering

	mu       sync.Mutex
	inARow   int // the latest orders that succeeded
	failures []error
}

// startEdge replaces the region's proxy, which must have stopped.
func (s *shop) startEdge(region string) {
	link := s.cluster.Link()
	setCut(link, s.uplinks[region].isCut())
	s.startEdgeWith(region, link, s.Path("cache", "edge-"+region))
}

func (s *shop) startEdgeWith(region string, link *systest.Link, cacheDir string) {
	s.edges[region] = s.launchEdge(edgeService, region, link, "--service", chain[0], "--unit-header", "Customer", "--cache-dir", cacheDir)
}

func (s *shop) launchEdge(name, region string, link *systest.Link, flags ...string) *edge {
	e := &edge{name: name, region: region, address: network(region) + ".1.1:" + s.Port(), link: link, transport: &http.Transport{}}
	args := []string{"proxy", "--host", link.Hosts(), "--identity", s.identity(name), "--listen", e.address, "--region", region}
	e.Process = s.Launch(name+"-"+region, s.Program("dona"), append(args, flags...)...)
	s.Cleanup(e.pause)
	systest.Eventually(s, func() error { return dialOnce(e.address) })
	return e
}

// startProxy starts a proxy in eu-west, whose address confirms that region. It has default settings,
// and has served one order. Its name is also the service of its identity.
func (s *shop) startProxy(name, service string, flags ...string) *edge {
	s.Helper()
	link := s.cluster.Link()
	for _, relay := range link.GRPC {
		relay.DialFrom(netip.MustParseAddr(network(euWest) + ".1.1"))
	}
	e := s.launchEdge(name, euWest, link, append(flags, "--service", service)...)
	s.awaitOrder(e)
	return e
}

// startAgain starts a proxy that has stopped, on the same address.
func (s *shop) startAgain(e *edge) {
	s.Helper()
	e.transport.CloseIdleConnections()
	s.Must(e.Start())
	s.awaitOrder(e)
}

func (s *shop) awaitOrder(e *edge) {
	s.Helper()
	systest.Eventually(s, func() error { return e.order(0, "") })
}

// sendOrders sends orders that must succeed, and returns how many calls left the EU.
func (s *shop) sendOrders(e *edge, count int) (left int) {
	s.Helper()
	from := s.log.length()
	for n := range count {
		s.Must(e.order(n, ""))
	}
	return len(s.log.since(from, logLine.leftTheEU))
}

// dropPackets cuts a proxy off as a firewall does: neither side sees its connection end.
func (e *edge) dropPackets(drop bool) {
	for _, relay := range e.link.GRPC {
		relay.Impair(systest.Impairment{Drop: drop}, systest.Impairment{Drop: drop})
	}
}

// order sends the nth order. Every second one is a read, which the proxy may repeat or copy.
func (e *edge) order(n int, previewToken string) error {
	method, url := []string{http.MethodPost, http.MethodGet}[n%2], "http://"+e.address+"/order"
	header := http.Header{
		originHeader: {e.region}, callerHeader: {e.name}, callerRegionHeader: {e.region},
		"Customer": {fmt.Sprint(e.region, n/2%customers)},
	}
	if previewToken != "" {
		url += "?preview"
		header.Set("Dona-Preview", previewToken)
	}
	req, err := http.NewRequest(method, url, nil)
	if err != nil {
		return err
	}
	req.Header = header
	return send(e.transport, req)
}

// openForOrders lets customers order at every proxy, until pauseOrders.
func (s *shop) openForOrders() {
	for _, e := range s.edges {
		if e.stopCustomers != nil {
			continue
		}
		ctx, cancel := context.WithCancel(context.Background())
		var ordering sync.WaitGroup
		ordering.Go(func() {
			for n := 0; backoff.Sleep(ctx, orderInterval) == nil; n++ {
				e.record(e.order(n, ""))
			}
		})
		e.stopCustomers = func() {
			cancel()
			ordering.Wait()
		}
	}
}

// pauseOrders waits for the orders in flight.
func (s *shop) pauseOrders() {
	for _, e := range s.edges {
		e.pause()
	}
}

func (e *edge) pause() {
	if e.stopCustomers != nil {
		e.stopCustomers()
		e.stopCustomers = nil
	}
}

func (e *edge) record(err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.inARow++
	if err != nil {
		e.inARow, e.failures = 0, append(e.failures, err)
	}
}

// takeFailures returns the errors since its last call.
func (e *edge) takeFailures() (failures []error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	failures, e.failures = e.failures, nil
	return failures
}

// awaitOrders waits until 50 new orders in a row have succeeded at each proxy.
func (s *shop) awaitOrders(regions ...string) {
	s.Helper()
	for _, region := range regions {
		e := s.edges[region]
		e.mu.Lock()
		e.inARow = 0
		e.mu.Unlock()
	}
	for _, region := range regions {
		e := s.edges[region]
		systest.Eventually(s, func() error {
			e.mu.Lock()
			defer e.mu.Unlock()
			if e.inARow < 50 {
				return fmt.Errorf("%d orders in a row succeeded in %s; the last error: %v", e.inARow, region, e.failures[max(0, len(e.failures)-1):])
			}
			return nil
		})
	}
}

// awaitFailures waits until ten new orders have failed in a region with an error that contains text.
func (s *shop) awaitFailures(region, text string) {
	s.Helper()
	e, matching := s.edges[region], 0
	e.takeFailures()
	last := "none"
	systest.Eventually(s, func() error {
		for _, err := range e.takeFailures() {
			last = err.Error()
			if strings.Contains(last, text) {
				matching++
			}
		}
		if matching < 10 {
			return fmt.Errorf("%d orders failed in %s with %q; the last error: %s", matching, region, text, last)
		}
		return nil
	})
}

// expectNoFailures covers the orders since the failures were last taken.
func (s *shop) expectNoFailures() {
	s.Helper()
	for _, e := range s.edges {
		if failures := e.takeFailures(); len(failures) > 0 {
			s.Errorf("%d orders failed in %s, the first with: %v", len(failures), e.region, failures[0])
		}
	}
}

// awaitRecovery waits until orders succeed everywhere, and forgets those that failed.
func (s *shop) awaitRecovery() {
	s.Helper()
	s.awaitSnapshots()
	s.awaitOrders(euWest, usEast)
	for _, e := range s.edges {
		e.takeFailures()
	}
}

func dialOnce(address string) error {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return err
	}
	return conn.Close()
}
