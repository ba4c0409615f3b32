package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/process/loopback"
	"github.com/dodona-project/dodona/internal/process/spawn"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// clientsPerService is below the default connection limit for one identity and address.
	clientsPerService = 50
	clientsPerRollout = 50 // real SDK clients, which cost the generator much more
	failoverRollouts  = 10 // every second one is bad
)

// fleetFailover fails if an endpoint expires, a rollout gets the wrong verdict or a decision
// is not attested.
func fleetFailover() (rows []row, text string, err error) {
	defer debug.SetGCPercent(debug.SetGCPercent(200)) // leaves the hosts more CPU
	services := failoverRollouts + scaled(190)
	err = withSite(func(s *site) error {
		victim, err := s.startTwoHosts()
		if err != nil {
			return err
		}
		if err := cmp.Or(s.addServices(services), s.checkLeases()); err != nil {
			return err
		}
		time.Sleep(*fleetWarmUp)
		sdk, err1 := s.startTraffic(failoverRollouts, failoverRollouts*clientsPerRollout)
		light, err2 := s.startLightFleet(failoverRollouts, services)
		if err := cmp.Or(err1, err2, spread(failoverRollouts, 0, s.startDefaultRollout)); err != nil {
			return err
		}
		time.Sleep(15 * time.Second)
		victim.Kill()
		sdk.faulty.Store(true)
		if rows, err = s.measureFailover(light, (services-failoverRollouts)*clientsPerService); err != nil {
			return err
		}
		sdk.stop()
		light.stop()
		page, err1 := scrape(s.metrics)
		unwritten, err2 := numberAfter(page, `dona_report_items_dropped_total{reason="other"}`)
		if err := cmp.Or(err1, err2); err != nil {
			return err
		}
		rows = append(rows, row{work: "report items dropped by the host", ours: unwritten}, row{work: "by the clients", ours: sdk.dropped() + float64(light.dropped.Load())})
		decided := float64(sdk.decisions.Load() + light.decisions.Load())
		text = fmt.Sprintf("%d services with %d endpoints each, and %d clients at %d calls/s, of which %d call the services with a rollout. From the kill on, five canaries fail %d%% of their calls. "+
			"They were rolled back, the other five were promoted, no endpoint expired, and verified attestations counted all %.0f decisions.\n",
			services, endpointsPerService, (services-failoverRollouts)*clientsPerService+len(sdk.clients), callsPerSecond, len(sdk.clients), faultPercent, decided)
		return cmp.Or(s.checkLeases(), retry(fleetPatience, 5*time.Second, func(ctx context.Context) error {
			attested, err := s.attestedDecisions(ctx, services)
			if err == nil && attested != decided {
				err = fmt.Errorf("%.0f of %.0f decisions are attested", attested, decided)
			}
			return err
		}))
	})
	return rows, text, err
}

// startTwoHosts returns the host that is not s.server.
func (s *site) startTwoHosts() (*spawn.Child, error) {
	address, err := loopback.Free()
	if err := cmp.Or(err, s.startHost("redis")); err != nil {
		return nil, err
	}
	s.others = []string{address}
	if err := os.Mkdir(s.path("other"), 0o700); err != nil {
		return nil, err
	}
	if err := exec.Command("cp", "-a", s.path("data/ca"), s.path("data/attestation.key"), s.path("other")).Run(); err != nil {
		return nil, err
	}
	other, err1 := s.spawn("other", append(slices.Clone(s.command), "--grpc-listen", address, "--http-ops-listen", "127.0.0.1:0",
		"--data-dir", s.path("other"), "--debug-socket", s.path("other-debug"))...)
	conn, err2 := s.dialTarget(address, "admin/bench")
	if err := cmp.Or(err1, err2); err != nil {
		return nil, err
	}
	return other, awaitHost(donav1.NewControlPlaneClient(conn))
}

func canaryOf(rollout int) string { return []string{"good", badVariant}[rollout%2] }

// startDefaultRollout uses the settings that dona run gives a new service.
func (s *site) startDefaultRollout(i int) error {
	req := limits.Override(&donav1.StartRolloutRequest{})
	req.Service, req.StableVariant, req.CanaryVariant = serviceName(i), "v1", canaryOf(i)
	owner, err := s.client(req.Service)
	for n := 0; n < endpointsPerService && err == nil; n++ {
		err = s.register(owner, req.Service, fmt.Sprint("canary-", n), req.CanaryVariant)
	}
	if err == nil {
		_, err = s.admin.StartRollout(s.ctx, req)
	}
	return err
}

// measureFailover follows the remaining host from the kill until every rollout has ended.
func (s *site) measureFailover(light *lightFleet, clients int) ([]row, error) {
	begin := time.Now()
	var ended [failoverRollouts]float64
	verdicts := make(chan error, 1)
	go func() {
		verdicts <- spread(failoverRollouts, 0, func(i int) error {
			defer func() { ended[i] = time.Since(begin).Seconds() }()
			return s.awaitVerdict(serviceName(i), canaryOf(i), 2*time.Second)
		})
	}()
	time.Sleep(time.Second)
	if clients > 2000 && light.watching.Load() == int64(clients) {
		return nil, errors.New("the killed host had no clients")
	}
	if err := retry(2*fleetPatience, 100*time.Millisecond, func(context.Context) error {
		if n := light.watching.Load(); n != int64(clients) {
			return fmt.Errorf("%d of %d clients are connected", n, clients)
		}
		return nil
	}); err != nil {
		return nil, err
	}
	moved := time.Since(begin).Seconds()
	time.Sleep(15 * time.Second) // until they have their report slots
	u, err := s.measure("failover", *fleetSample)
	if err := cmp.Or(err, <-verdicts); err != nil {
		return nil, err
	}
	peak, err := procBytes(s.server.PID(), "status", "VmHWM:")
	last := map[string]float64{}
	for i, seconds := range ended {
		last[canaryOf(i)] = max(last[canaryOf(i)], seconds)
	}
	return []row{
		{work: "from the kill until all clients have moved", ours: moved, unit: "s"},
		{work: "until the last rollback", ours: last[badVariant], unit: "s"},
		{work: "until the last promotion", ours: last["good"], unit: "s"},
		{work: "the remaining host, with all clients: CPU (one core = 100)", ours: u.cpu, unit: "%"},
		{work: "its peak RSS, including the failover", ours: peak / 1e6, unit: "MB"},
		{work: "Redis CPU", ours: u.redisCPU, unit: "%"},
		{work: "Redis commands", ours: u.commands, unit: "/s"},
		{work: "Redis disk writes", ours: u.written, unit: "MB/s"},
	}, err
}

func (s *site) awaitVerdict(service, canary string, poll time.Duration) error {
	want := donav1.RolloutStatus_STATE_PROMOTED
	if canary == badVariant {
		want = donav1.RolloutStatus_STATE_ROLLED_BACK
	}
	return retry(6*time.Minute, poll, func(ctx context.Context) error {
		status, err := s.admin.GetStatus(ctx, &donav1.GetStatusRequest{Service: service})
		if err == nil && status.GetRollout().GetState() != want {
			err = fmt.Errorf("want %s, got %v", want, status.GetRollout())
		}
		return err
	})
}

// checkLeases fails if the host has ended a lease, for any reason.
func (s *site) checkLeases() error {
	page, err := scrape(s.metrics)
	if err != nil {
		return err
	}
	counters := regexp.MustCompile(`(?m)^dona_session_leases_ended_total.*`).FindAllString(string(page), -1)
	if len(counters) == 0 || slices.ContainsFunc(counters, func(c string) bool { return !strings.HasSuffix(c, " 0") }) {
		return fmt.Errorf("want no ended leases, got %q", counters)
	}
	return nil
}
