package main

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

var (
	idleOther  = flag.String("idle-other", "", "idle: also measure the dona and dona-host in this directory, such as an earlier release")
	idleSettle = flag.Duration("idle-settle", 3*time.Minute, "idle: wait between the last release and the measurement")
	idleSample = flag.Duration("idle-sample", 2*time.Minute, "idle: length of the measurement; Go collects garbage at least every two minutes")
)

// An idleGroup is one row of the table.
type idleGroup struct {
	name string
	pids []int
}

// idleCost has the current sizes and the cumulative counters of some processes.
type idleCost struct {
	pss, anonymous, written float64 // bytes
	cpu                     time.Duration
}

// idleJob measures servers with three sites that have had a release and now have no visitors.
// All servers run concurrently. The applications are not counted.
func idleJob() ([]row, string, error) {
	peer, err := newStage()
	defer peer.end()
	if err != nil {
		return nil, "", err
	}
	if err := build(peer.dir, "./cmd/dona", "./cmd/dona-host"); err != nil {
		return nil, "", err
	}
	servers := []*idleServer{{name: "Dodona", programs: peer.dir}}
	if *idleOther != "" {
		servers = append(servers, &idleServer{name: "The other build", programs: *idleOther})
	}
	for _, s := range servers {
		s.stage, err = newStage()
		defer s.end()
		if err != nil {
			return nil, "", err
		}
		if err := s.start(); err != nil {
			return nil, "", fmt.Errorf("%s: %w", s.name, err)
		}
	}
	if err := spread(len(servers), 0, func(i int) error { return servers[i].releaseAll() }); err != nil {
		return nil, "", err
	}
	caddy, err := peer.startIdleCaddy()
	if err != nil {
		return nil, "", err
	}
	fmt.Printf("the releases are complete; measuring in %v\n", *idleSettle)
	time.Sleep(*idleSettle)

	var groups []idleGroup
	for _, s := range servers {
		groups = append(groups, s.groups()...)
	}
	text, err := idleTable(append(groups, idleGroup{caddyPeer, []int{caddy}}))
	for _, s := range servers { // a server that has stopped working would be cheap
		err = cmp.Or(err, spread(len(idleSites), 0, func(i int) error { return s.release(i, "v3") }))
	}
	return nil, text, err
}

func idleTable(groups []idleGroup) (string, error) {
	before, err := idleCosts(groups)
	if err != nil {
		return "", err
	}
	begin := time.Now()
	time.Sleep(*idleSample)
	after, err := idleCosts(groups)
	if err != nil {
		return "", err
	}
	minutes := time.Since(begin).Minutes()
	var b strings.Builder
	b.WriteString("| Server | Processes | PSS | Of that, anonymous | CPU per minute | Written per minute |\n|---|---|---|---|---|---|\n")
	for i, g := range groups {
		now := after[i]
		fmt.Fprintf(&b, "| %s | %d | %.0f MiB | %.0f MiB | %.0f ms | %.0f KB |\n", g.name, len(g.pids), now.pss/(1<<20), now.anonymous/(1<<20),
			1000*(now.cpu-before[i].cpu).Seconds()/minutes, (now.written-before[i].written)/1000/minutes)
	}
	return b.String(), nil
}

func idleCosts(groups []idleGroup) ([]idleCost, error) {
	costs := make([]idleCost, len(groups))
	for i, g := range groups {
		for _, pid := range g.pids {
			if err := costs[i].add(pid); err != nil {
				return nil, fmt.Errorf("%s: cannot measure process %d; if it was an idle plugin, raise -idle-settle: %w", g.name, pid, err)
			}
		}
	}
	return costs, nil
}

func (c *idleCost) add(pid int) error {
	counters, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	if err != nil {
		return err
	}
	written, writtenErr := numberAfter(counters, "write_bytes:")
	pss, pssErr := memoryOf(pid)
	anonymous, anonymousErr := procBytes(pid, "smaps_rollup", "Pss_Anon:")
	cpu, cpuErr := cpuOf(pid)
	*c = idleCost{c.pss + pss, c.anonymous + anonymous, c.written + written, c.cpu + cpu}
	return cmp.Or(writtenErr, pssErr, anonymousErr, cpuErr)
}

func childPIDs(pid int) (pids []int) {
	tasks, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid)) // the pattern is valid
	for _, name := range tasks {
		children, _ := os.ReadFile(name) // the thread may have exited
		for _, child := range strings.Fields(string(children)) {
			if n, err := strconv.Atoi(child); err == nil {
				pids = append(pids, n)
			}
		}
	}
	return pids
}
