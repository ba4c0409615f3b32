package main

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"sync/atomic"
	"time"
)

const (
	sidecarRounds = 9
	sidecarTurn   = 500 * time.Millisecond

	// sidecarWarmUp outlasts the trial after which dona reuses its connections to an application for POSTs.
	sidecarWarmUp = 1500 * time.Millisecond
)

var sidecarSelection = flag.String("loads", "", "sidecar: measure only the loads whose names match this regular expression")

// sidecarStage is a host with mTLS, and the origins that all pairs of proxies share.
type sidecarStage struct {
	*stage
	self, env string            // the paths of this program and of env
	origins   map[string]string // addresses by protocol
}

// sidecarJob measures both sides of a call between two applications that do not use the SDK.
func sidecarJob() (rows []row, err error) {
	selected, err := regexp.Compile(*sidecarSelection)
	if err != nil {
		return nil, err
	}
	base, err := newStage()
	defer base.end()
	if err != nil {
		return nil, err
	}
	s := &sidecarStage{stage: base}
	pairs, err := s.start()
	if err != nil {
		return nil, err
	}
	var quiet []row
	if *sidecarSelection == "" { // before the loads, which leave many closed connections
		if quiet, err = s.quietRows(pairs[0]); err != nil {
			return nil, err
		}
	}
	if selected.MatchString(silentLoad) {
		silent, err := s.silentRows()
		if err != nil {
			return nil, err
		}
		quiet = append(quiet, silent...)
	}
	if selected.MatchString(jobLoad) {
		job, err := s.jobRows()
		if err != nil {
			return nil, err
		}
		quiet = append(quiet, job...)
	}
	for _, load := range sidecarLoads {
		if !selected.MatchString(load.name) {
			continue
		}
		measured, err := load.compare(pairs)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", load.name, err)
		}
		rows = append(rows, measured...)
	}
	return append(rows, quiet...), nil
}

// start returns the pairs, with Dodona's first, once every one of their ports works.
func (s *sidecarStage) start() (pairs []*sidecarPair, err error) {
	if err := build(s.dir, "./cmd/dona", "./cmd/dona-host"); err != nil {
		return nil, err
	}
	if err := cmp.Or(s.startOrigin(), s.startSecureHost()); err != nil {
		return nil, err
	}
	starts := []func() (*sidecarPair, error){
		func() (*sidecarPair, error) { return s.startDona("Dodona", s.dir+"/dona", "") },
		s.startNginxPair,
		s.startConsul,
	}
	if *earlierDona != "" {
		starts[2] = func() (*sidecarPair, error) { return s.startDona("the other dona", *earlierDona, "other-") }
	}
	for _, start := range starts {
		p, err := start()
		if err != nil {
			return nil, err
		}
		for protocol, address := range p.local {
			if err := s.until(p.name+" to carry "+protocol, func() error { return firstLoad(protocol).callOnce(address) }); err != nil {
				return nil, err
			}
		}
		pairs = append(pairs, p)
	}
	return pairs, nil
}

func (s *sidecarStage) startOrigin() (err error) {
	if s.self, err = os.Executable(); err != nil {
		return err
	}
	if s.env, err = exec.LookPath("env"); err != nil {
		return err
	}
	if s.origins, err = freeAddresses(sidecarProtocols...); err != nil {
		return err
	}
	servers := originEnv + "="
	for protocol, address := range s.origins {
		servers += protocol + "=" + address + " "
	}
	_, _, err = s.program("origin", s.env, servers, s.self)
	return err
}

// sidecarSide is one pair under one load.
type sidecarSide struct {
	*sidecarPair
	client *sidecarClient
	calls  atomic.Int64

	proxies, total []float64 // µs of CPU per call in each round; total includes the control plane
}

func (s *sidecarSide) take(d time.Duration) error {
	_, err := rate(s.client.concurrent, d, func(caller int) error {
		s.calls.Add(1)
		return s.client.call(caller)
	})
	if err != nil {
		return fmt.Errorf("%s: %w", s.name, err)
	}
	return nil
}

// beginRound returns the function that ends it. A round includes the work between a side's turns, such as reports.
func (s *sidecarSide) beginRound() (end func()) {
	used := func() time.Duration { return usedCPU(s.caller) + usedCPU(s.servers[s.client.protocol]) }
	proxies, controlPlane := used(), usedCPU(s.controlPlane)
	s.calls.Store(0)
	return func() {
		perCall := func(d time.Duration) float64 { return float64(d.Microseconds()) / float64(s.calls.Load()) }
		spent := used() - proxies
		s.proxies = append(s.proxies, perCall(spent))
		s.total = append(s.total, perCall(spent+usedCPU(s.controlPlane)-controlPlane))
	}
}

// compare gives each pair that carries the load's protocol one turn in each round, in random order.
func (l sidecarLoad) compare(pairs []*sidecarPair) (rows []row, err error) {
	var sides []*sidecarSide
	for _, p := range pairs {
		if p.local[l.protocol] == "" {
			continue
		}
		side := &sidecarSide{sidecarPair: p}
		if side.client, err = l.client(p.local[l.protocol]); err != nil {
			return nil, err
		}
		defer side.client.close()
		sides = append(sides, side)
	}
	if err := spread(len(sides), 0, func(i int) error { return sides[i].take(sidecarWarmUp) }); err != nil {
		return nil, err
	}
	for range sidecarRounds {
		var ends []func()
		for _, side := range sides {
			ends = append(ends, side.beginRound())
		}
		for _, i := range rand.Perm(len(sides)) {
			if err := sides[i].take(sidecarTurn); err != nil {
				return nil, err
			}
		}
		for _, end := range ends {
			end()
		}
	}
	for _, peer := range sides[1:] {
		rows = append(rows, pairedRow(l.name, peer.name, sides[0].proxies, peer.proxies))
	}
	if last := sides[len(sides)-1]; l.reconnects { // Consul's proxies ask their agent about every connection
		rows = append(rows, pairedRow("the same, with the host or agent", last.name, sides[0].total, last.total))
	}
	return rows, nil
}

// pairedRow compares two sides round by round.
func pairedRow(work, peer string, ours, theirs []float64) row {
	ratios := make([]float64, len(ours))
	for i := range ratios {
		ratios[i] = ours[i] / theirs[i]
	}
	spread := &ratio{median(ratios), slices.Min(ratios), slices.Max(ratios)}
	return row{work, median(slices.Clone(ours)), median(slices.Clone(theirs)), "µs CPU", peer, spread}
}
