package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/testing/bench/routedcall/turn"
)

const (
	routedBlocks     = 9
	routedRounds     = 12 // in a block
	routedCalls      = 1000
	routedGoroutines = 16
	latencyRounds    = 30
	latencyCalls     = 200

	// routedWarmUp outlasts the trial after which the SDK reuses connections for POSTs.
	routedWarmUp = 2 * time.Second
)

// routedSide is one way to make a call.
type routedSide struct {
	name, route string
	addresses   []string
	caller      *readers

	servers, sidecar, host int // process IDs; 0 = not part of this side

	serverCPU time.Duration // during this side's turns
	blocks    []routedUsage // per call
	latencies []time.Duration
}

// routedUsage is CPU time in µs, and the caller's allocations.
type routedUsage struct{ caller, host, all, allocations, bytes float64 }

// take has the caller make one turn's calls.
func (s *routedSide) take(calls, goroutines int) (result turn.Result, err error) {
	before := usedCPU(s.servers)
	if _, err := fmt.Fprintln(s.caller.stdin, calls, goroutines); err != nil {
		return result, err
	}
	line, err := s.caller.line()
	if err != nil {
		return result, fmt.Errorf("%s: %w", s.name, err)
	}
	s.serverCPU += usedCPU(s.servers) - before
	err = json.Unmarshal([]byte(line), &result)
	s.latencies = append(s.latencies, result.Latencies...)
	return result, err
}

// usedCPU is 0 for a process that does not exist.
func usedCPU(pid int) time.Duration {
	if pid == 0 {
		return 0
	}
	used, _ := cpuOf(pid)
	return used
}

// usage returns the totals so far. Those of the caller and the host include their work between turns,
// such as reports.
func (s *routedSide) usage() (routedUsage, error) {
	totals, err := s.take(0, 0)
	caller, host := usedCPU(s.caller.cmd.Process.Pid)+usedCPU(s.sidecar), usedCPU(s.host)
	return routedUsage{
		caller: float64(caller.Microseconds()), host: float64(host.Microseconds()), all: float64((caller + host + s.serverCPU).Microseconds()),
		allocations: float64(totals.Allocations), bytes: float64(totals.Bytes),
	}, err
}

// takeRounds gives each side one turn in each round, in random order.
func takeRounds(sides []*routedSide, rounds, calls, goroutines int) error {
	for range rounds {
		for _, i := range rand.Perm(len(sides)) {
			if _, err := sides[i].take(calls, goroutines); err != nil {
				return err
			}
		}
	}
	return nil
}

func takeBlock(sides []*routedSide) (err error) {
	before := make([]routedUsage, len(sides))
	for i, s := range sides {
		if before[i], err = s.usage(); err != nil {
			return err
		}
	}
	if err := takeRounds(sides, routedRounds, routedCalls, routedGoroutines); err != nil {
		return err
	}
	for i, s := range sides {
		after, err := s.usage()
		if err != nil {
			return err
		}
		const calls = routedRounds * routedCalls
		s.blocks = append(s.blocks, routedUsage{
			caller: (after.caller - before[i].caller) / calls, host: (after.host - before[i].host) / calls, all: (after.all - before[i].all) / calls,
			allocations: (after.allocations - before[i].allocations) / calls, bytes: (after.bytes - before[i].bytes) / calls,
		})
	}
	return nil
}

// compareRouted measures the sides, of which the first is the SDK.
func compareRouted(method string, sides []*routedSide) ([]row, error) {
	for begin := time.Now(); time.Since(begin) < routedWarmUp; {
		if err := takeRounds(sides, 1, routedCalls, routedGoroutines); err != nil {
			return nil, err
		}
	}
	for range routedBlocks {
		if err := takeBlock(sides); err != nil {
			return nil, err
		}
	}
	if err := takeRounds(sides, latencyRounds, latencyCalls, 1); err != nil {
		return nil, err
	}
	totals, err := sides[0].take(0, 0)
	if err != nil {
		return nil, err
	}
	// Dropping reports would save CPU time. A host that is starved of it can cause a few.
	if totals.Reported == 0 || totals.Dropped > totals.Reported/100 {
		return nil, fmt.Errorf("the host acknowledged %d report items, and %d were dropped", totals.Reported, totals.Dropped)
	}
	return slices.Concat(
		usageRows(sides, method+": caller and sidecar", "µs CPU", func(u routedUsage) float64 { return u.caller }),
		usageRows(sides, method+": with servers and host", "µs CPU", func(u routedUsage) float64 { return u.all }),
		[]row{{work: method + ": of that, the host", ours: median(sides[0].perBlock(func(u routedUsage) float64 { return u.host })), unit: "µs CPU"}},
		latencyRows(sides, method, 50),
		latencyRows(sides, method, 99),
		usageRows(sides, method+": the caller's heap", "allocations", func(u routedUsage) float64 { return u.allocations }),
		usageRows(sides, method+": the caller's heap", "bytes", func(u routedUsage) float64 { return u.bytes }),
	), nil
}

func (s *routedSide) perBlock(of func(routedUsage) float64) (figures []float64) {
	for _, u := range s.blocks {
		figures = append(figures, of(u))
	}
	return figures
}

// usageRows compares the SDK with each other side, block by block.
func usageRows(sides []*routedSide, work, unit string, of func(routedUsage) float64) (rows []row) {
	for _, peer := range sides[1:] {
		ours, theirs := sides[0].perBlock(of), peer.perBlock(of)
		ratios := make([]float64, len(ours))
		for i := range ratios {
			ratios[i] = ours[i] / theirs[i]
		}
		rows = append(rows, row{work, median(ours), median(theirs), unit, peer.name, &ratio{median(ratios), slices.Min(ratios), slices.Max(ratios)}})
	}
	return rows
}

func latencyRows(sides []*routedSide, method string, percentile int) (rows []row) {
	of := func(s *routedSide) float64 {
		slices.Sort(s.latencies)
		return float64(s.latencies[len(s.latencies)*percentile/100]) / float64(time.Microsecond)
	}
	for _, peer := range sides[1:] {
		rows = append(rows, row{work: fmt.Sprintf("%s: p%d latency", method, percentile), ours: of(sides[0]), peer: of(peer), unit: "µs", what: peer.name})
	}
	return rows
}
