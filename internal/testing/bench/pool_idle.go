package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/process/loopback"
)

const fewProxies, manyProxies = 100, 4_000

var (
	poolIdleOther  = flag.String("pool-idle-other", "", "pool-idle: also measure the dona, dona-host and proxy-gateway in this directory, such as an earlier release")
	poolIdleSettle = flag.Duration("pool-idle-settle", time.Minute, "pool-idle: wait between the last first check and the measurement")
	poolIdleSample = flag.Duration("pool-idle-sample", 15*time.Minute, "pool-idle: length of the measurement; the host renews an unchanged list every 15 minutes")
)

// An idlePool is one dona pool serve with healthy proxies and no clients.
type idlePool struct {
	build, programs string
	proxies         int

	stage     *stage
	upstreams []string
	listen    string
	pid       int
}

// poolIdleJob measures a small and a large list concurrently. Each proxy has its own login.
func poolIdleJob() ([]row, error) {
	s, err := newStage()
	defer s.end()
	if err != nil {
		return nil, err
	}
	if err := build(s.dir, "./cmd/dona", "./cmd/dona-host", "./cmd/proxy-gateway"); err != nil {
		return nil, err
	}
	if s.far, err = startReaders(farEnv, "1"); err != nil {
		return nil, err
	}
	addresses, err := s.far.line()
	if err != nil {
		return nil, err
	}
	pools := []*idlePool{{programs: s.dir, proxies: manyProxies}, {programs: s.dir, proxies: fewProxies}}
	if *poolIdleOther != "" {
		for _, n := range []int{manyProxies, fewProxies} {
			pools = append(pools, &idlePool{build: "the other build: ", programs: *poolIdleOther, proxies: n})
		}
	}
	for _, p := range pools {
		p.upstreams = strings.Fields(addresses)
		p.stage, err = newStage()
		defer p.stage.end()
		if err != nil {
			return nil, err
		}
		if err := p.start(); err != nil {
			return nil, err
		}
	}
	fmt.Printf("all proxies are available; measuring in %v\n", *poolIdleSettle)
	time.Sleep(*poolIdleSettle)
	rows, err := idlePoolRows(pools)
	for _, p := range pools { // a pool that has stopped working would be cheap
		err = cmp.Or(err, p.list(p.proxies+1), p.await(p.proxies+1))
	}
	return rows, err
}

func (p *idlePool) start() (err error) {
	if p.listen, err = loopback.Free(); err != nil {
		return err
	}
	if err := p.list(p.proxies); err != nil {
		return err
	}
	p.pid, _, err = p.stage.program("serve", filepath.Join(p.programs, "dona"), "pool", "serve", filepath.Join(p.stage.dir, "list.txt"),
		"--check-interval", "1h", "--allow-private", "--listen", p.listen)
	if err != nil {
		return err
	}
	return p.await(p.proxies)
}

// list replaces the list with one of n proxies.
func (p *idlePool) list(n int) error {
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, "http://user-%d:password-%d@%s\n", i, i, p.upstreams[i%len(p.upstreams)])
	}
	path, err := p.stage.file("next.txt", text.String())
	if err != nil {
		return err
	}
	return os.Rename(path, filepath.Join(p.stage.dir, "list.txt"))
}

// await waits until n proxies are available and the gateway forwards a request.
func (p *idlePool) await(n int) error {
	return retry(5*time.Minute, time.Second, func(context.Context) error {
		log, err := os.ReadFile(filepath.Join(p.stage.dir, "serve.log"))
		if err != nil {
			return err
		}
		if !strings.Contains(string(log), fmt.Sprintf("proxies: %d available", n)) {
			return fmt.Errorf("%d proxies did not become available:\n%s", n, log)
		}
		c := &loadClient{proxy: p.listen}
		if err := c.dial(); err != nil {
			return err
		}
		defer c.close()
		return c.get()
	})
}

// processTree returns a process and its descendants.
func processTree(pid int) []int {
	pids := []int{pid}
	for _, child := range childPIDs(pid) {
		pids = append(pids, processTree(child)...)
	}
	return pids
}

// cost includes the CPU time of plugins that have exited.
func (p *idlePool) cost() (idleCost, error) {
	costs, err := idleCosts([]idleGroup{{"dona pool serve", processTree(p.pid)}})
	if err != nil {
		return idleCost{}, err
	}
	costs[0].cpu = treeCPU(p.pid)
	return costs[0], nil
}

// idlePoolRows compares each large pool with the small one that follows it.
func idlePoolRows(pools []*idlePool) (rows []row, err error) {
	before, after := make([]idleCost, len(pools)), make([]idleCost, len(pools))
	sample := func(costs []idleCost) error {
		return spread(len(pools), 0, func(i int) (err error) {
			costs[i], err = pools[i].cost()
			return err
		})
	}
	if err := sample(before); err != nil {
		return nil, err
	}
	begin := time.Now()
	time.Sleep(*poolIdleSample)
	if err := sample(after); err != nil {
		return nil, err
	}
	minutes := time.Since(begin).Minutes()
	cpu := func(i int) float64 { return 1000 * (after[i].cpu - before[i].cpu).Seconds() / minutes }
	written := func(i int) float64 { return (after[i].written - before[i].written) / 1000 / minutes }
	peer := fmt.Sprintf("%d proxies", fewProxies)
	for i := 0; i < len(pools); i += 2 {
		work := fmt.Sprintf("%s%d proxies, ", pools[i].build, manyProxies)
		rows = append(rows,
			row{work: work + "CPU per minute", ours: cpu(i), peer: cpu(i + 1), unit: "ms", what: peer},
			row{work: work + "written per minute", ours: written(i), peer: written(i + 1), unit: "KB", what: peer})
	}
	return rows, nil
}
