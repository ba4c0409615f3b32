package main

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/process/spawn"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

var (
	readsRuns  = flag.Int("reads-runs", 3, "reads: runs of each command")
	readsRedis = flag.Bool("reads-redis", false, "reads: use a Redis store instead of the embedded one")
)

// readTarget applies to the commands and pages that cover all services.
const readTarget = 5 * time.Second

// A timedRead is a command line, and a text that proves that its output is complete.
type timedRead struct {
	command, shows string
	target         bool
	peer           *peerRead
}

// A peerRead is the nearest equivalent in Consul.
type peerRead struct {
	name, shows string
	argv        []string
}

// readsBench times commands against one host, whose data it grows between the groups.
type readsBench struct {
	*stage
	lines [][]string
}

func readsJob() ([]row, string, error) {
	store := "embedded"
	if *readsRedis {
		address, stop, err := startRedis([]string{"--appendonly", "yes", "--appendfsync", "always"})
		if err != nil {
			return nil, "", err
		}
		defer stop()
		store = "redis://" + address
	}
	s, err := newStage()
	defer s.end()
	if err != nil {
		return nil, "", err
	}
	if err := build(s.dir, "./cmd/dona", "./cmd/dona-host"); err != nil {
		return nil, "", err
	}
	b := &readsBench{stage: s}
	if err := b.startReadsHost(store); err != nil {
		return nil, "", err
	}
	for _, step := range []func() error{b.allServices, b.largestServices, b.largestPool} {
		if err := step(); err != nil {
			return nil, "", err
		}
	}
	return nil, markdownTable([]string{"Data", "Command or page", "Time", "CPU of host and client", "Target", "Consul"}, b.lines), nil
}

func (b *readsBench) allServices() error {
	consul, stop, err := b.startCatalog()
	if err != nil {
		return err
	}
	defer stop()
	if err := b.addServices(); err != nil {
		return err
	}
	last := serviceName(limits.Services - 1)
	const data = "5,000 services"
	err = b.timeAll(data, []timedRead{
		{command: "status", shows: last, target: true,
			peer: &peerRead{"the service list of its UI", last, []string{"curl", "-sf", "--noproxy", "*", "http://" + consul + "/v1/internal/ui/services"}}},
		{command: "export --all", shows: "service: " + last, target: true,
			peer: &peerRead{"`consul kv export`", last, []string{"consul", "kv", "export", "-http-addr", consul}}},
		{command: "services", shows: last,
			peer: &peerRead{"`consul catalog services`", last, []string{"consul", "catalog", "services", "-http-addr", consul}}},
		{command: "ingress list", shows: last},
		{command: "diff -f all.yaml", shows: last},
		{command: "apply -f all.yaml", shows: last + ": unchanged"},
		{command: "attest fetch --all --out out", shows: "all chains"},
		{command: "attest fetch --all --full --out out", shows: "all chains"},
		{command: "store check"},
		{command: "store info"},
		{command: "region list"},
		{command: "caller list"},
	})
	if err != nil {
		return err
	}
	return b.timePages(data, "", "audit")
}

func (b *readsBench) largestServices() error {
	if err := b.growServices(); err != nil {
		return err
	}
	for _, group := range []struct {
		data, service string
		commands      []string
	}{
		{"10,000 endpoints", endpointsService, []string{"status %s", "explain %s --unit u", "rollout status %s", "policy get %s"}},
		{"1,000 flags", flagsService, []string{"status %s", "flag list %s", "explain %s --unit u", "export %s", "diff -f %s.yaml"}},
		{"100,000 IDs in a segment", segmentService, []string{"status %s", "segment list %s", "segment history %s listed", "export %s", "diff -f %s.yaml", "apply -f %s.yaml"}},
		{"50,000 audit entries", auditService, []string{"attest fetch %s --out out"}},
	} {
		var reads []timedRead
		for _, command := range group.commands {
			reads = append(reads, timedRead{command: fmt.Sprintf(command, group.service)})
		}
		if err := b.timeAll(group.data, reads); err != nil {
			return err
		}
		if err := b.timePages(group.data, "services/"+group.service); err != nil {
			return err
		}
	}
	return nil
}

func (b *readsBench) largestPool() error {
	if err := b.addPool(); err != nil {
		return err
	}
	const data = "100,000 proxies"
	err := b.timeAll(data, []timedRead{
		{command: "pool availability", shows: "vendor-9"},
		{command: "pool proxies --limit 100000", shows: "vendor-9"},
		{command: "pool traffic"},
	})
	if err != nil {
		return err
	}
	return b.timePages(data, "egress", "egress?q=127.9.20.")
}

func (b *readsBench) timeAll(data string, reads []timedRead) error {
	for _, r := range reads {
		var cpus []float64
		sides := []func() (float64, error){func() (float64, error) {
			if err := os.RemoveAll(filepath.Join(b.dir, "out")); err != nil {
				return 0, err
			}
			before := treeCPU(b.hostPID)
			took, used, err := b.execute(r.shows, b.dona(r.command))
			cpus = append(cpus, (used + treeCPU(b.hostPID) - before).Seconds())
			return took.Seconds(), err
		}}
		if r.peer != nil {
			sides = append(sides, func() (float64, error) {
				took, _, err := b.execute(r.peer.shows, r.peer.argv)
				return took.Seconds(), err
			})
		}
		medians, err := turns(*readsRuns, sides...)
		if err != nil {
			return err
		}
		peer := ""
		if r.peer != nil {
			peer = fmt.Sprintf("%.2f s for %s", medians[1], r.peer.name)
		}
		b.record(data, "`dona "+r.command+"`", fmt.Sprintf("%.2f s", medians[0]), fmt.Sprintf("%.2f s", median(cpus)), verdictOn(medians[0], r.target), peer)
	}
	return nil
}

// timePages loads pages of the console in Chromium. The empty path is the overview.
func (b *readsBench) timePages(data string, paths ...string) error {
	script := filepath.Join(repositoryRoot, "host/console/test/load-time.js")
	cmd := exec.Command("node", append([]string{script, "http://" + b.hostHTTP, fmt.Sprint(*readsRuns)}, paths...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("%s: %w", script, err)
	}
	times := bytes.NewReader(out)
	for _, path := range paths {
		var ms float64
		if _, err := fmt.Fscan(times, &ms); err != nil {
			return fmt.Errorf("%s printed %q: %w", script, out, err)
		}
		b.record(data, "Console, `/"+path+"`", fmt.Sprintf("%.2f s", ms/1000), "", verdictOn(ms/1000, path == ""), "")
	}
	return nil
}

func (b *readsBench) record(cells ...string) {
	fmt.Println(strings.Join(cells, "  "))
	b.lines = append(b.lines, cells)
}

func verdictOn(seconds float64, hasTarget bool) string {
	switch {
	case !hasTarget:
		return ""
	case seconds < readTarget.Seconds():
		return "5 s: met"
	}
	return "5 s: **missed**"
}

func (b *readsBench) dona(command string) []string {
	return append([]string{filepath.Join(b.dir, "dona"), "--host", b.host, "--timeout", "1m"}, strings.Fields(command)...)
}

// execute runs a program that must succeed and print a text. It returns its duration and CPU time.
func (b *readsBench) execute(shows string, argv []string) (took, used time.Duration, err error) {
	var stdout, stderr bytes.Buffer
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = b.dir, spawn.Environ(os.Environ(), b.dir), &stdout, &stderr
	begin := time.Now()
	if err := cmd.Run(); err != nil {
		return 0, 0, fmt.Errorf("%s: %w: %.2000s", cmd, err, stderr.String())
	}
	took = time.Since(begin)
	if !strings.Contains(stdout.String(), shows) {
		return 0, 0, fmt.Errorf("%s did not print %q", cmd, shows)
	}
	return took, cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), nil
}
