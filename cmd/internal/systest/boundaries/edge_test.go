//go:build linux

package boundaries

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/backoff"
	"github.com/dodona-project/dodona/internal/systest"
)

const (
	edgeService   = "edge"
	orderInterval = 30 * time.Millisecond
	customers     = 40
)

// An edge is dona proxy in one region, with that region's customers.
type edge struct {
	*systest.Process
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
	e := &edge{region: region, address: network(region) + ".1.1:" + s.Port(), link: link, transport: &http.Transport{}}
	s.edges[region] = e
	e.Process = s.Launch("edge-"+region, s.Program("dona"), "proxy", "--host", e.link.Hosts(), "--identity", s.identity(edgeService),
		"--listen", e.address, "--service", chain[0], "--region", region, "--unit-header", "Customer", "--cache-dir", cacheDir)
	s.Cleanup(e.pause)
	systest.Eventually(s, func() error { return dialOnce(e.address) })
}

// order sends the nth order. Every second one is a read, which the proxy may repeat or copy.
func (e *edge) order(n int, previewToken string) error {
	method, url := []string{http.MethodPost, http.MethodGet}[n%2], "http://"+e.address+"/order"
	header := http.Header{
		originHeader: {e.region}, callerHeader: {edgeService}, callerRegionHeader: {e.region},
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
