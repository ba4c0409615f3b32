//go:build linux

package soak

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// injection is one fault on one of its targets.
type injection struct {
	*deployment
	fault
	target  string
	process *systest.Process // nil for a link
}

// actions inject a fault, wait for its duration and end it.
var actions = map[string]func(injection) error{
	"kill": func(i injection) error {
		defer i.history.outage(i.target)()
		i.process.Kill()
		i.wait()
		return i.restart(i.process)
	},
	"restart": func(i injection) error {
		defer i.history.outage(i.target)()
		if i.process.Stop(systest.Patience) {
			i.history.violate(recovery, i.target+" did not exit on SIGTERM")
		}
		i.wait()
		return i.restart(i.process)
	},
	"freeze": func(i injection) error {
		defer i.history.frozen(i.target)()
		return i.suspend(i.process.Signal)
	},
	"throttle": func(i injection) error { // as on an overloaded machine
		return i.repeat(50*time.Millisecond, func() {
			i.process.Signal(syscall.SIGSTOP)
			time.Sleep(650 * time.Millisecond)
			i.process.Signal(syscall.SIGCONT)
		})
	},
	"full-disk": func(i injection) error {
		return i.between(i.process.SetDiskFull(true), func() error { return i.process.SetDiskFull(false) })
	},
	"stall-log": func(i injection) error {
		return i.between(i.process.Log.Stall(), i.process.Log.Resume)
	},
	"close-log": func(i injection) error {
		return i.between(i.process.Log.Close(), i.process.Log.Resume)
	},

	"kill-app": func(i injection) error { // dona register reports the crash and exits
		defer i.history.outage(i.target)()
		i.process.SignalChildren(syscall.SIGKILL)
		i.wait()
		i.process.Stop(systest.Patience)
		return i.restart(i.process)
	},
	"freeze-app": func(i injection) error { return i.suspend(i.process.SignalChildren) },
	"kill-plugins": func(i injection) error {
		return i.repeat(2*time.Second, func() { i.process.SignalChildren(syscall.SIGKILL) })
	},
	"freeze-plugins": func(i injection) error { return i.suspend(i.process.SignalChildren) },

	"drop":  func(i injection) error { return i.impair(systest.Impairment{Drop: true}) },
	"reset": func(i injection) error { return i.impair(systest.Impairment{Reset: true}) },
	"delay": func(i injection) error { return i.impair(systest.Impairment{Delay: i.delay}) },

	"wrong-password": func(i injection) error {
		changed := errors.Join(
			i.Redis.Do(systest.RedisPassword, "CONFIG", "SET", "requirepass", "other"),
			i.Redis.Do("other", "CLIENT", "KILL", "TYPE", "normal"),
			i.Redis.Do("other", "CLIENT", "KILL", "TYPE", "pubsub"))
		return i.between(changed, func() error { return i.Redis.Do("other", "CONFIG", "SET", "requirepass", systest.RedisPassword) })
	},
	"erase": func(i injection) error {
		return i.discardWrites(0, func() error { return i.Redis.Do(systest.RedisPassword, "FLUSHALL") })
	},
	"restore": func(i injection) error {
		copied := i.history.now()
		if err := i.Redis.Do(systest.RedisPassword, "SAVE"); err != nil {
			return err
		}
		time.Sleep(3 * time.Second)
		return i.discardWrites(copied, i.restoreRedis)
	},
	"start-without-store": injection.startWithoutStore,

	"planned-failover": injection.failOver,
	"kill-master":      injection.killMaster,
	"cut-off-master":   injection.cutOffMaster,

	"wrong-clock": func(i injection) error {
		path := i.Path(i.target)
		return i.between(os.WriteFile(path, []byte(i.detail), 0o600), func() error { return os.Remove(path) })
	},

	"flood":      injection.flood,
	"fail-check": func(i injection) error { return i.breakChecks("fail") },
	"hang-check": func(i injection) error { return i.breakChecks("hang") },
}

// apply runs a fault to its end, including the operator's part after data loss.
func (d *deployment) apply(f fault) {
	time.Sleep(f.start)
	d.history.event("FAULT %s", f)
	var all sync.WaitGroup
	for _, target := range f.targets {
		all.Go(func() {
			defer d.history.outage(faultOn + target)()
			if err := actions[f.action](injection{d, f, target, d.processes[target]}); err != nil {
				d.t.Errorf("the harness could not apply %s: %v", f, err)
			}
		})
	}
	all.Wait()
	d.unhealed.Add(-1)
	d.history.event("END   %s", f)
}

func (i injection) wait() { time.Sleep(i.duration) }

// between waits between two steps, unless the first has failed.
func (i injection) between(injected error, end func() error) error {
	if injected != nil {
		return injected
	}
	i.wait()
	return end()
}

func (i injection) repeat(pause time.Duration, step func()) error {
	for end := time.Now().Add(i.duration); time.Now().Before(end); time.Sleep(pause) {
		step()
	}
	return nil
}

func (i injection) suspend(signal func(syscall.Signal)) error {
	signal(syscall.SIGSTOP)
	defer signal(syscall.SIGCONT)
	i.wait()
	return nil
}

func (i injection) impair(impairment systest.Impairment) error {
	var none systest.Impairment
	requests, responses := impairment, impairment
	switch i.detail {
	case "requests":
		responses = none
	case "responses":
		requests = none
	}
	for _, relay := range i.links[i.target] {
		relay.Impair(requests, responses)
		defer relay.Impair(none, none)
	}
	i.wait()
	return nil
}

// breakChecks fails dona register's local check, the hosts' remote probe, or both.
// The application keeps serving.
func (i injection) breakChecks(mode string) error {
	for check := range strings.SplitSeq(i.detail, "+") {
		path := i.Path(i.target + "." + check)
		if err := os.WriteFile(path, []byte(mode), 0o600); err != nil {
			return err
		}
		defer func() { _ = os.Remove(path) }()
	}
	i.wait()
	return nil
}

// flood sends a caller or a host bursts of requests and idle connections.
func (i injection) flood() error {
	service := "shop"
	if i.target == "gateway" {
		service = "egress"
	}
	address, call := i.addresses[i.target], func() { i.send(i.target, service) }
	for _, h := range i.Hosts {
		if h.Name == i.target {
			address, call = h.GRPC, func() { _, _ = i.status(h, "shop") }
		}
	}
	ctx, cancel := context.WithTimeout(i.t.Context(), i.duration)
	defer cancel()
	var all sync.WaitGroup
	defer all.Wait()
	return i.repeat(time.Second, func() {
		for range 100 {
			all.Go(call)
		}
		for range 20 {
			if conn, err := net.DialTimeout("tcp", address, time.Second); err == nil {
				context.AfterFunc(ctx, func() { _ = conn.Close() })
			}
		}
	})
}

// startWithoutStore stops Redis, and meanwhile restarts the hosts. It applies to each of them.
func (i injection) startWithoutStore() error {
	restarted := i.history.outage(i.target)
	i.process.Kill()
	if i.target == "redis" {
		defer restarted()
		i.wait()
		return i.restart(i.process)
	}
	time.Sleep(300 * time.Millisecond) // for Redis to be gone
	err := i.restart(i.process)
	restarted()
	i.wait()
	return err
}

// discardWrites discards the writes made since a time, and later recovers as an operator.
func (i injection) discardWrites(since time.Duration, discard func() error) error {
	recovered := i.history.losingData()
	defer recovered()
	if err := discard(); err != nil {
		return err
	}
	i.history.discarded(since)
	i.wait()
	i.recoverStore(1, i.site.restoreOldestVersion)
	return nil
}

// restoreRedis restarts Redis with the data of its last SAVE.
func (d *deployment) restoreRedis() error {
	d.Redis.Kill()
	file := func(name string) string { return filepath.Join(d.Redis.Dir, name) }
	return errors.Join(os.RemoveAll(file("appendonlydir")), os.Rename(file("dump.rdb"), file("appendonly.aof")), d.Redis.Start())
}

func (d *deployment) restart(p *systest.Process) error {
	d.history.restarted(p.Name)
	return p.Start()
}

// supervise restarts processes that exit, as a service manager does.
func (d *deployment) supervise(ctx context.Context) {
	for backoff.Sleep(ctx, time.Second) == nil {
		for name, p := range d.processes {
			if exited, how := p.Exited(); exited && !d.history.isDown(name) {
				if name == "redis" { // exits when its disk is full
					d.history.event("redis exited: %s", how)
				} else {
					d.history.violate(recovery, name+" exited by itself: "+how)
				}
				if err := d.restart(p); err != nil {
					d.t.Errorf("the harness could not restart %s: %v", name, err)
				}
			}
		}
	}
}
