package main

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/process/loopback"
)

const (
	sizingRate = 10_000 // requests a second, through all gateways together
	sizingRun  = 20 * time.Second
)

// gatewaysJob measures what a request costs the host and the gateways, with one and with four gateways.
func gatewaysJob() ([]row, string, error) {
	var host, gateways [2]float64
	var text string
	for i, n := range []int{1, 4} {
		s, err := newStage()
		var requests int
		if err == nil {
			host[i], gateways[i], requests, err = s.costPerRequest(n)
		}
		if s.end(); err != nil {
			return nil, "", err
		}
		text += fmt.Sprintf("- %s: %d requests in %s, and the host received every outcome.\n", []string{"One gateway", "Four gateways"}[i], requests, sizingRun)
	}
	return []row{
		{work: "host CPU per request, four gateways", ours: host[1], peer: host[0], unit: "µs", what: "one gateway"},
		{work: "gateways' CPU per request, four gateways", ours: gateways[1], peer: gateways[0], unit: "µs", what: "one gateway"},
	}, text, nil
}

// costPerRequest returns CPU times in microseconds. It fails unless the host received
// the outcome of every request.
func (s *stage) costPerRequest(n int) (host, gateways float64, requests int, err error) {
	if err := s.startUpstreams(); err != nil {
		return 0, 0, 0, err
	}
	if err := s.publish(strings.Replace(s.document(1, 0), "protocol: http", "protocol: http, shared: true", 1)); err != nil {
		return 0, 0, 0, err
	}
	var admins []string
	for i := range n {
		address, err := loopback.Free()
		admin, adminErr := loopback.Free()
		p := &contender{name: fmt.Sprint("gw", i), address: address}
		p.start = func(address string) (int, func(), error) { return s.startGateway(p.name, address, admin) }
		s.proxies, admins = append(s.proxies, p), append(admins, admin)
		if err := cmp.Or(err, adminErr, s.begin(p)); err != nil {
			return 0, 0, 0, err
		}
		if _, err := s.tell(order{Do: "get", Proxy: address, Conns: gatewayClients / n}); err != nil {
			return 0, 0, 0, err
		}
	}
	cpu := func() (host, gateways time.Duration) {
		for _, p := range s.proxies {
			gateways += treeCPU(p.pid)
		}
		return treeCPU(s.hostPID), gateways
	}
	hostBefore, gatewaysBefore := cpu()
	result, err := s.tell(order{Do: "go", For: sizingRun, Rate: sizingRate})
	if err != nil {
		return 0, 0, 0, err
	}
	err = s.until("the outcomes to arrive", func() error { return allReported(admins, result.N+gatewayClients*warmOps) })
	hostAfter, gatewaysAfter := cpu()
	perRequest := func(d time.Duration) float64 { return float64(d.Microseconds()) / float64(result.N) }
	return perRequest(hostAfter - hostBefore), perRequest(gatewaysAfter - gatewaysBefore), result.N, err
}

func allReported(admins []string, requests int) error {
	var total float64
	for _, admin := range admins {
		page, err := scrape(admin)
		reported, reportedErr := numberAfter(page, "proxy_gateway_outcomes_reported_total ")
		dropped, droppedErr := numberAfter(page, "proxy_gateway_outcomes_dropped_total ")
		if err := cmp.Or(err, reportedErr, droppedErr); err != nil {
			return err
		}
		if total += reported; dropped > 0 {
			return fmt.Errorf("a gateway dropped %.0f outcomes", dropped)
		}
	}
	if total < float64(requests) {
		return fmt.Errorf("the host received %.0f outcomes of %d requests", total, requests)
	}
	return nil
}
