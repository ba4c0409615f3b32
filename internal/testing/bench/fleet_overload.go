package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

func fleetOverload(store string) (rows []row, text string, err error) {
	services, clients := scaled(100), 30*scaled(100)
	text = fmt.Sprintf("%d services and %d clients at %d calls/s, for %s before the first rollback. "+
		"A rollback is timed from the canary's first call until its caller stops picking it.", services, clients, callsPerSecond, *fleetSample)
	err = withSite(func(s *site) error {
		fill := s.fillRedis
		if store == "embedded" {
			if fill = s.fillVolume; s.mountVolume() {
				text += " The store is on a 128 MB tmpfs, which another file then fills."
			} else {
				fill, text = nil, text+" A full store was not measured: mounting a small volume requires root."
			}
		}
		if err := s.startServices(store, services); err != nil {
			return err
		}
		busy, err1 := s.startCanary("canary-busy")
		full, err2 := s.startCanary("canary-full")
		report, err3 := s.reporter()
		t, err4 := s.startTraffic(services, clients)
		if err := cmp.Or(err1, err2, err3, err4); err != nil {
			return err
		}
		begin, decisions := time.Now(), t.decisions.Load()
		u, err := s.measure("overload-"+store, *fleetSample)
		if err != nil {
			return err
		}
		calls := float64(t.decisions.Load()-decisions) / time.Since(begin).Seconds()
		took, err := busy()
		if err != nil {
			return err
		}
		rows = []row{
			{work: "calls", ours: calls, peer: float64(clients * callsPerSecond), unit: "/s", what: "the intended load"},
			{work: "host CPU (one core = 100)", ours: u.cpu, unit: "%"},
			{work: "peak RSS", ours: u.peakRSS(), unit: "MB"},
			{work: "report items dropped", ours: t.dropped()},
			{work: "rollback under this load", ours: took, unit: "s"},
		}
		free := func() error { return nil }
		if fill != nil {
			if free, err = fill(); err != nil {
				return err
			}
			if took, err = full(); err != nil {
				return fmt.Errorf("with a full store: %w", err)
			}
			rows = append(rows, row{work: "rollback under this load with a full store", ours: took, unit: "s"})
		}
		t.stop()
		if err := free(); err != nil {
			return err
		}
		begin = time.Now()
		err = retry(fleetPatience, 100*time.Millisecond, func(ctx context.Context) error {
			return cmp.Or(s.setFlag(ctx, serviceName(0), "recovered"), report(ctx))
		})
		rows = append(rows, row{work: "load ends and space is freed: until reports and changes are accepted", ours: time.Since(begin).Seconds(), unit: "s"})
		return err
	})
	return rows, text + "\n", err
}

// startCanary starts a rollout without traffic. The returned function sends 100 calls/s,
// which all fail on the canary, and returns the seconds until the rollback took effect.
func (s *site) startCanary(name string) (func() (float64, error), error) {
	c, err := s.client(name)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(s.configure(name, 0), s.register(c, name, "stable", "v1"), s.register(c, name, "canary", "v2")); err != nil {
		return nil, err
	}
	_, err = s.admin.StartRollout(s.ctx, &donav1.StartRolloutRequest{
		Service: name, StableVariant: "v1", CanaryVariant: "v2", Steps: []uint32{50, 100}, StepSeconds: 3600, MaxErrorPercent: 5, MinRequests: 20,
	})
	service := c.Service(name)
	return func() (float64, error) {
		var first, last time.Time
		tick := time.NewTicker(10 * time.Millisecond)
		defer tick.Stop()
		for unit, stable := 0, 0; stable < 50; unit++ {
			<-tick.C
			pick, err := service.Pick(s.ctx, dona.Request{Unit: strconv.Itoa(unit)})
			if err != nil {
				return 0, err
			}
			if stable++; pick.Decision.Variant == "v2" {
				stable, last = 0, time.Now()
				first = cmp.Or(first, last)
			}
			pick.Done(dona.Outcome{Success: stable > 0})
			if last.Sub(first) > time.Minute {
				return 0, errors.New("the canary was not rolled back within a minute")
			}
		}
		status, err := s.admin.GetStatus(s.ctx, &donav1.GetStatusRequest{Service: name})
		if err == nil && (first.IsZero() || status.GetRollout().GetState() != donav1.RolloutStatus_STATE_ROLLED_BACK) {
			err = fmt.Errorf("the canary lost its traffic for another reason: %v", status.GetRollout())
		}
		return last.Sub(first).Seconds(), err
	}, err
}

// mountVolume puts the data directory on a small volume, if permitted.
func (s *site) mountVolume() bool {
	data := s.path("data")
	if os.Mkdir(data, 0o700) != nil || exec.Command("mount", "-t", "tmpfs", "-o", "size=128m,mode=0700", "tmpfs", data).Run() != nil {
		return false
	}
	s.atClose(func() { _ = exec.Command("umount", "--lazy", data).Run() })
	return true
}

// fillVolume must only follow a successful mountVolume.
func (s *site) fillVolume() (free func() error, err error) {
	filler, err := os.Create(s.path("data/filler"))
	if err != nil {
		return nil, err
	}
	defer func() { _ = filler.Close() }()
	block := make([]byte, 64<<10)
	return func() error { return os.Remove(filler.Name()) }, s.untilFull(func() (err error) {
		for err == nil {
			_, err = filler.Write(block)
		}
		if errors.Is(err, syscall.ENOSPC) {
			return nil
		}
		return err
	})
}

func (s *site) fillRedis() (free func() error, err error) {
	limit := func(bytes float64) error {
		return s.redis.ConfigSet(s.ctx, "maxmemory", strconv.Itoa(int(bytes))).Err()
	}
	return func() error { return limit(0) }, s.untilFull(func() error {
		used, err := redisInfo(s.ctx, s.redis, "used_memory")
		return cmp.Or(err, limit(0.8*used))
	})
}

// untilFull calls fill until the host rejects an ordinary change for lack of space.
func (s *site) untilFull(fill func() error) error {
	attempt := 0
	return retry(30*time.Second, 500*time.Millisecond, func(ctx context.Context) error {
		if err := fill(); err != nil {
			return err
		}
		attempt++
		err := s.setFlag(ctx, "filler", fmt.Sprint("flag-", attempt))
		if err != nil && strings.Contains(err.Error(), "no space") {
			return nil
		}
		return cmp.Or(err, errors.New("the store did not become full"))
	})
}
