package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/testing/proxytest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const (
	checkedProxies = 10_000
	deadProxies    = checkedProxies / 10 // from the beginning, and as many are killed later
	checkEvery     = 30 * time.Second    // the usual interval of BASIC checks
	checkJitter    = checkEvery / 5
	checkLate      = time.Second // that a check may come later than the longest wait
	checkedFor     = 75 * time.Second
)

// checkerJob has a checker check many proxies for a host, each program a process, and
// then kills some of the proxies.
func checkerJob() (rows []row, err error) {
	crowd, err := proxytest.NewCrowd(77, checkedProxies)
	if err != nil {
		return nil, err
	}
	defer crowd.Close()
	for i := range deadProxies {
		crowd.Kill(i * 10)
	}
	s, err := newStage()
	defer s.end()
	if err != nil {
		return nil, err
	}
	c := &checkup{stage: s, crowd: crowd}
	if err := c.start(); err != nil {
		return nil, err
	}
	if rows, err = c.measure(); err != nil {
		return nil, err
	}
	more, err := c.kill()
	return append(rows, more...), err
}

// checkup is a host and a checker that are processes, and the proxies that they check.
type checkup struct {
	*stage
	crowd      *proxytest.Crowd
	checkerPID int
}

// start builds both programs and runs them, and publishes the proxies.
func (c *checkup) start() (err error) {
	if err := build(c.dir, "./cmd/dona-host", "./cmd/proxy-checker"); err != nil {
		return err
	}
	if err := c.startHost("--check-interval", checkEvery.String()); err != nil {
		return err
	}
	c.checkerPID, err = c.startChecker(fmt.Sprintf(`
cluster: {id: bench}
upstreams:
  - {name: dc, protocol: http, allowAddresses: [loopback], source: {type: static, proxies: [%s]}, check: {maxInFlight: 128}}
routings:
  - {name: all, upstreams: [{name: dc}]}
`, strings.Join(c.crowd.Addresses(), ", ")), "-max-in-flight", "256")
	return err
}

// await polls the number of proxies in each state until done accepts them.
func (c *checkup) await(what string, done func(available, unhealthy int) bool) error {
	return retry(5*time.Minute, 100*time.Millisecond, func(ctx context.Context) error {
		resp, err := c.pool.GetAvailability(ctx, &controlplanev1.GetAvailabilityRequest{})
		if err != nil {
			return err
		}
		var available, unhealthy int
		for _, u := range resp.Upstreams {
			available += int(u.ByState["AVAILABLE"])
			unhealthy += int(u.ByState["UNHEALTHY"])
		}
		if !done(available, unhealthy) {
			return fmt.Errorf("was waiting for %s: %d available, %d unhealthy", what, available, unhealthy)
		}
		return nil
	})
}

// measure waits until all is settled and then looks at what the proxies see.
func (c *checkup) measure() ([]row, error) {
	began := time.Now()
	if err := c.await("all living proxies to be available", func(available, _ int) bool {
		return available == checkedProxies-deadProxies
	}); err != nil {
		return nil, err
	}
	first := time.Since(began)
	if err := c.await("all dead proxies to be unhealthy", func(_, unhealthy int) bool {
		return unhealthy == deadProxies
	}); err != nil {
		return nil, err
	}
	leasedBefore, lateBefore, err := c.leases()
	if err != nil {
		return nil, err
	}
	hostBefore, checkerBefore := treeCPU(c.hostPID), treeCPU(c.checkerPID)
	from := time.Now()
	time.Sleep(checkedFor) // the measurement
	took := time.Since(from)
	host, checker := treeCPU(c.hostPID)-hostBefore, treeCPU(c.checkerPID)-checkerBefore
	var gaps []time.Duration
	missed, doubled, checks := 0, 0, 0
	for i := range checkedProxies {
		if i%10 == 0 {
			continue // dead
		}
		last := from.Add(-checkEvery)
		for _, at := range c.crowd.Asked(i) {
			if at.After(from) {
				checks++
				gap := at.Sub(last)
				if last.After(from) {
					gaps = append(gaps, gap)
				}
				if last.After(from) && gap < checkEvery-checkJitter-checkLate {
					doubled++
				}
			}
			last = at
		}
		if time.Since(last) > checkEvery+checkJitter+checkLate {
			missed++
		}
	}
	if len(gaps) == 0 {
		return nil, errors.New("no proxy was checked twice")
	}
	slices.Sort(gaps)
	most := checkEvery + checkJitter + checkLate
	for _, g := range gaps {
		if g > most {
			missed++
		}
	}
	leased, late, err := c.leases()
	if err != nil {
		return nil, err
	}
	percent := func(d time.Duration) float64 { return 100 * d.Seconds() / took.Seconds() }
	work := fmt.Sprintf("%d proxies, %d of them dead, %d checks a second", checkedProxies, deadProxies, int(float64(checks)/took.Seconds()))
	return []row{
		{work: "from publishing until all live proxies are available", ours: first.Seconds(), unit: "s"},
		{work + ": the longest time between two checks", gaps[len(gaps)-1].Seconds(), most.Seconds(), "s", "the interval, its jitter and a second", nil},
		{work: "the median time between two checks", ours: gaps[len(gaps)/2].Seconds(), unit: "s"},
		{work: "late or missed checks", ours: float64(missed), unit: ""},
		{work: "early checks", ours: float64(doubled), unit: ""},
		{work: "tasks leased over 0.5 s late, per thousand", ours: 1000 * (late - lateBefore) / (leased - leasedBefore), unit: ""},
		{work: "host CPU (one core = 100)", ours: percent(host), unit: "%"},
		{work: "checker and probe CPU (one core = 100)", ours: percent(checker), unit: "%"},
	}, nil
}

// kill kills as many more, and waits until it is known.
func (c *checkup) kill() ([]row, error) {
	for i := range deadProxies {
		c.crowd.Kill(i*10 + 1)
	}
	began := time.Now()
	var half time.Duration
	if err := c.await("the killed proxies to be unhealthy", func(available, unhealthy int) bool {
		if half == 0 && available <= checkedProxies-deadProxies*3/2 {
			half = time.Since(began)
		}
		return unhealthy == 2*deadProxies
	}); err != nil {
		return nil, err
	}
	return []row{
		{work: fmt.Sprintf("%d more are killed: until half of them take no traffic", deadProxies), ours: half.Seconds(), unit: "s"},
		{work: "until all of them are UNHEALTHY", ours: time.Since(began).Seconds(), unit: "s"},
	}, nil
}

// leases is how many tasks were leased, and how many of them late, as the host's metrics
// have it.
func (c *checkup) leases() (all, late float64, err error) {
	text, err := scrape(c.hostHTTP)
	if err != nil {
		return 0, 0, err
	}
	all, err1 := numberAfter(text, "dona_check_overdue_seconds_count ")
	onTime, err2 := numberAfter(text, `dona_check_overdue_seconds_bucket{le="0.5"} `)
	return all, all - onTime, errors.Join(err1, err2)
}
