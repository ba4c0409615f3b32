//go:build linux

package soak

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// leaseLost is long enough for the hosts to notice a silent endpoint, and for writes to show the effect.
const leaseLost = 2*endpointLease + exposure

var losableStores = []string{embeddedStore, redisStore}

// tcpActions run one at a time, under writes. A write may fail only while an action excuses its caller.
var tcpActions = map[string]struct {
	run      func(*tcpRun, tcpStep)
	switches bool
	stores   []string // nil = any
}{
	"switch-caller-cut-off": {switches: true, run: func(r *tcpRun, s tcpStep) {
		r.excuse(s.caller)
		defer r.cutOff(s, s.caller)()
		r.switchFenced(s, s.caller)
		time.Sleep(exposure)
	}},
	// The cut-off caller still reaches the former primary, so the command must not claim a fence.
	"switch-both-cut-off": {switches: true, run: func(r *tcpRun, s tcpStep) {
		r.excuse(s.caller)
		defer r.cutOff(s, s.caller, s.former)()
		r.switchPrimary(s, s.caller)
		time.Sleep(exposure)
	}},
	"switch-from-dead-primary": {switches: true, run: func(r *tcpRun, s tcpStep) {
		r.excuse(tcpCallers...)
		r.stop(s.step, r.processes[s.former])
		r.switchPrimary(s)
		r.startAgain(s.former)
	}},
	"restart-former-cut-off": {switches: true, run: (*tcpRun).restartFormer},
	"restart-former-full-disk": {switches: true, run: func(r *tcpRun, s tcpStep) {
		defer r.fillDisk(s.former)()
		r.restartFormer(s)
	}},
	// The former primary is not fenced, so only the caller's cache decides.
	"restart-caller-full-disk": {switches: true, run: func(r *tcpRun, s tcpStep) {
		defer r.fillDisk(s.caller)()
		defer r.cutOff(s, s.former)()
		r.switchPrimary(s)
		r.excuse(s.caller)
		r.stop(s.step, r.processes[s.caller])
		defer r.cutOff(s, s.caller)()
		r.startAgain(s.caller)
		time.Sleep(cacheWait + exposure)
	}},
	"switch-without-store-replica": {switches: true, stores: []string{replicatedStore}, run: func(r *tcpRun, s tcpStep) {
		r.stop(s.step, r.replica.Process)
		r.until("the hosts miss the replica", r.replicaMissed)
		r.switchFenced(s)
		systest.Must(r.t, r.replica.Start())
	}},

	"primary-cut-off": {run: func(r *tcpRun, s tcpStep) {
		defer r.cutOff(s, s.former)()
		time.Sleep(leaseLost)
	}},
	"restart-without-hosts": {run: func(r *tcpRun, s tcpStep) {
		defer r.stopHosts(s.step, r.Hosts...)()
		time.Sleep(exposure)
		for _, name := range []string{s.caller, s.former} {
			r.excuse(r.callersOf(name)...)
			r.stop(step{abrupt: true}, r.processes[name]) // a drain would wait for the hosts
			r.startAgain(name)
			r.awaitWrites(s.target, tcpCallers...)
		}
	}},
	"store-unavailable": {stores: []string{redisStore, replicatedStore}, run: func(r *tcpRun, s tcpStep) {
		r.history.event("FAULT Redis is unavailable")
		if s.abrupt {
			r.Redis.Kill()
		} else {
			r.Redis.Signal(syscall.SIGSTOP)
		}
		time.Sleep(leaseLost)
		r.Redis.Signal(syscall.SIGCONT)
		systest.Must(r.t, r.Redis.Start())
	}},

	"restore": {switches: true, stores: losableStores, run: func(r *tcpRun, s tcpStep) {
		r.loseSwitch(s, r.backUp())
	}},
	"restore-without-copy": {switches: true, stores: losableStores, run: func(r *tcpRun, s tcpStep) {
		restore := r.backUp()
		r.loseSwitch(s, func() {
			for _, h := range r.Hosts {
				systest.Must(r.t, os.Remove(filepath.Join(h.DataDir, "rules.cache")))
			}
			restore()
		})
	}},
	"erase": {switches: true, stores: losableStores, run: func(r *tcpRun, s tcpStep) {
		r.loseSwitch(s, func() {
			if r.Redis != nil {
				r.eraseRedis()
			} else {
				systest.Must(r.t, os.Remove(r.embeddedFile()))
			}
		})
	}},
}

// restartFormer restarts a fenced primary without hosts, while a caller has not heard of the switch.
func (r *tcpRun) restartFormer(s tcpStep) {
	r.excuse(s.caller)
	defer r.cutOff(s, s.caller)()
	r.switchFenced(s, s.caller)
	r.stop(step{abrupt: true}, r.processes[s.former])
	defer r.cutOff(s, s.former)()
	r.startAgain(s.former)
	time.Sleep(cacheWait + exposure)
}

// callersOf returns the callers whose writes depend on a caller's or the primary's process.
func (r *tcpRun) callersOf(process string) []string {
	if slices.Contains(tcpCallers, process) {
		return []string{process}
	}
	return tcpCallers
}

// cutOff separates processes from the hosts, but not from each other.
func (r *tcpRun) cutOff(s tcpStep, names ...string) (reconnect func()) {
	set := func(i systest.Impairment) {
		for _, name := range names {
			for _, relay := range r.links[name] {
				relay.Impair(i, i)
			}
		}
	}
	r.history.event("FAULT cut off: %s", names)
	set(systest.Impairment{Drop: s.abrupt, Reset: !s.abrupt})
	return func() {
		set(systest.Impairment{})
		r.history.event("END   cut off: %s", names)
	}
}

func (r *tcpRun) fillDisk(name string) (free func()) {
	r.history.event("FAULT the disk of %s is full", name)
	systest.Must(r.t, r.processes[name].SetDiskFull(true))
	return func() {
		systest.Must(r.t, r.processes[name].SetDiskFull(false))
		r.history.event("END   the disk of %s is full", name)
		time.Sleep(cacheRetry)
	}
}

func (r *tcpRun) startAgain(name string) {
	r.history.event("starting %s", name)
	systest.Must(r.t, r.processes[name].Start())
}

func (r *tcpRun) replicaMissed() error {
	for _, h := range r.Hosts {
		if state, err := r.storeState(h); err != nil || state == "ready" {
			return errors.Join(fmt.Errorf("the store of %s is %q", h.Name, state), err)
		}
	}
	return nil
}

// backUp returns the function that restores the backup while the hosts are stopped.
func (r *tcpRun) backUp() (restore func()) {
	if r.Redis != nil {
		systest.Must(r.t, r.Redis.Do(systest.RedisPassword, "SAVE"))
		return func() { systest.Must(r.t, r.restoreRedis()) }
	}
	file := fmt.Sprint("tcp-", r.history.now().Milliseconds(), ".backup")
	r.MustDona("store backup " + file)
	return func() {
		systest.Must(r.t, os.Remove(r.embeddedFile()))
		r.MustDona("store restore " + file + " --data-dir " + r.Hosts[0].DataDir)
	}
}

// loseSwitch switches the primary, loses that and recovers, without repeating the switch. Running
// callers must not notice. One starts again without its cache, and so depends on the hosts.
func (r *tcpRun) loseSwitch(s tcpStep, lose func()) {
	r.switchFenced(s)
	r.excuse(s.caller)
	r.stop(step{abrupt: true}, r.processes[s.caller])
	systest.Must(r.t, os.RemoveAll(r.cacheDir(s.caller)))
	start := r.stopHosts(s.step, r.Hosts...)
	lose()
	r.history.event("FAULT the store has lost data")
	start()
	r.startAgain(s.caller)
	r.until("the store is adopted", func() error {
		if ready, _, err := r.adoptIfForeign(); ready < len(r.Hosts) {
			return errors.Join(fmt.Errorf("%d hosts are ready", ready), err)
		}
		return r.databasesConnected()
	})
	time.Sleep(exposure)
	r.until("the store is released", func() error {
		_, err := r.Dona("--timeout 30s store release --reason soak")
		return err
	})
	time.Sleep(exposure)
}
