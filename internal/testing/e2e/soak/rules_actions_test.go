//go:build linux

package soak

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

const (
	changeRules = "change-rules"
	wrongRegion = "wrong-region"
	twice       = "-twice" // ends the name of an action that restores one backup again

	// hostDelay is half the round trip between a starting caller and the hosts, as between regions.
	hostDelay = 40 * time.Millisecond

	// exposure is how long the traffic runs in each state of a recovery or a partition.
	exposure = 3 * time.Second
)

// ruleActions run one at a time, under traffic.
var ruleActions = map[string]struct {
	run   func(*rulesRun, step)
	store string // that it requires, if any
}{
	changeRules: {run: (*rulesRun).applyChanges},

	"old-cache": {run: func(r *rulesRun, s step) {
		r.stopCaller(s)
		r.applyChanges(s)
		r.awaitPropagation()
		r.startDistantCaller(s.caller)
	}},
	wrongRegion: {run: func(r *rulesRun, s step) {
		r.stopCaller(s)
		r.log.propose(s.changes[0])()
		r.awaitPropagation()
		r.startDistantCaller(s.caller)
	}},
	"cut-off": {run: func(r *rulesRun, s step) {
		defer r.cutOff(s)()
		r.applyChanges(s)
		time.Sleep(exposure)
	}},
	// The caller has received the change, so its cache must not bring the earlier routes back.
	"restart-cut-off": {run: func(r *rulesRun, s step) {
		r.applyChanges(s)
		r.awaitPropagation()
		r.stopCaller(s)
		defer r.history.outage(unknownToHosts + s.caller)()
		defer r.cutOff(s)()
		r.startCaller(s.caller)
		time.Sleep(cacheWait + exposure)
	}},

	"erase-redis": {store: redisStore, run: func(r *rulesRun, s step) {
		r.loseStore(s, func() {
			if s.abrupt { // only their files can have the rules
				defer r.stopHosts(s, r.Hosts...)()
			}
			r.eraseRedis()
		})
	}},
	"restore-redis": {store: redisStore, run: func(r *rulesRun, s step) {
		r.restoreAfter(redisStore, s, func() {})
	}},
	"restore-redis" + twice: {store: redisStore, run: func(r *rulesRun, s step) {
		systest.Must(r.t, r.Redis.Do(systest.RedisPassword, "SAVE"))
		dump := filepath.Join(r.Redis.Dir, "dump.rdb")
		backup, err := os.ReadFile(dump)
		systest.Must(r.t, err)
		r.restoreTwice(s, func() {
			systest.Must(r.t, os.WriteFile(dump, backup, 0o600))
			systest.Must(r.t, r.restoreRedis())
		})
	}},
	// The operator adopts the store on the first host, which has missed the changes.
	"erase-redis-with-outdated-host": {store: redisStore, run: func(r *rulesRun, s step) {
		start := r.stopHosts(s, r.Hosts[0])
		r.loseStore(s, func() {
			r.eraseRedis()
			start()
		})
	}},

	"erase-embedded": {store: embeddedStore, run: func(r *rulesRun, s step) {
		r.replaceEmbedded(s, func() {})
	}},
	"restore-embedded": {store: embeddedStore, run: func(r *rulesRun, s step) {
		r.restoreAfter(embeddedStore, s, func() {})
	}},
	"restore-embedded" + twice: {store: embeddedStore, run: func(r *rulesRun, s step) {
		backup := r.backUpEmbedded()
		r.restoreTwice(s, func() {
			defer r.stopHosts(s, r.Hosts...)()
			r.restoreIntoNewDirectory(backup)
		})
	}},
	"copy-back-embedded": {store: embeddedStore, run: func(r *rulesRun, s step) {
		back := r.history.outage(storeData)
		start := r.stopHosts(s, r.Hosts...)
		old, err := os.ReadFile(r.embeddedFile())
		systest.Must(r.t, err)
		start()
		r.until("the host is back", r.hostsReady)
		back()
		r.replaceEmbedded(s, func() { systest.Must(r.t, os.WriteFile(r.embeddedFile(), old, 0o600)) })
	}},
}

func (r *rulesRun) applyChanges(s step) {
	for _, c := range s.changes {
		acknowledge := r.log.propose(c)
		switch c.command {
		case startRollout:
			r.startRollout()
		case rollBack:
			r.rollBack()
		default:
			r.dona(c.command)
		}
		acknowledge()
	}
}

// startDistantCaller starts a caller whose hosts are healthy, but not close.
func (r *rulesRun) startDistantCaller(name string) {
	defer r.impair(name, systest.Impairment{Delay: hostDelay})()
	r.startCaller(name)
	time.Sleep(cacheWait)
}

func (r *rulesRun) impair(caller string, i systest.Impairment) (repair func()) {
	set := func(i systest.Impairment) {
		for _, relay := range r.callers[caller].relays() {
			relay.Impair(i, i)
		}
	}
	set(i)
	return func() { set(systest.Impairment{}) }
}

func (r *rulesRun) cutOff(s step) (reconnect func()) {
	r.history.event("FAULT %s is cut off", s.caller)
	end := r.history.outage(faultOn + s.caller)
	repair := r.impair(s.caller, systest.Impairment{Drop: s.abrupt, Reset: !s.abrupt})
	return func() {
		repair()
		end()
		r.history.event("END   %s is cut off", s.caller)
	}
}

func (d *deployment) stop(s step, p *systest.Process) {
	d.history.event("FAULT stopping %s", p.Name)
	if s.abrupt {
		p.Kill()
	} else if p.Stop(systest.Patience) {
		d.history.violate(recovery, p.Name+" did not exit on SIGTERM")
	}
}

func (d *deployment) stopHosts(s step, hosts ...*systest.Host) (start func()) {
	for _, h := range hosts {
		d.stop(s, h.Process)
	}
	return func() {
		for _, h := range hosts {
			h.Launch()
		}
	}
}

func (d *deployment) eraseRedis() { systest.Must(d.t, d.Redis.Do(systest.RedisPassword, "FLUSHALL")) }

func (d *deployment) embeddedFile() string { return filepath.Join(d.Hosts[0].DataDir, "store.db") }

// replaceEmbedded is loseStore for a host that is stopped while its store is deleted and replaced.
func (r *rulesRun) replaceEmbedded(s step, replace func()) {
	r.loseStore(s, func() {
		defer r.stopHosts(s, r.Hosts...)()
		systest.Must(r.t, os.Remove(r.embeddedFile()))
		replace()
	})
}

// loseStore makes the changes, loses them and recovers. The operator repeats only the ingress
// rules, so every restriction has to survive by itself. Running callers reject older snapshots,
// which would hide a loss, so one starts again without its cache.
func (r *rulesRun) loseStore(s step, lose func()) {
	r.applyChanges(s)
	if !s.abrupt {
		r.awaitPropagation()
	}
	defer r.history.outage(storeData)()
	lose()
	r.history.event("FAULT the store has lost data")
	r.stopCaller(step{caller: s.caller, abrupt: true})
	systest.Must(r.t, os.RemoveAll(r.cacheDir(s.caller)))
	r.history.restarted(s.caller)
	r.startCaller(s.caller)
	time.Sleep(exposure)

	r.until("the store is adopted", func() error {
		ready, _, err := r.adoptIfForeign()
		if ready < len(r.Hosts) {
			return errors.Join(fmt.Errorf("%d hosts are ready", ready), err)
		}
		return r.ruleEndpointsListed()
	})
	r.setIngress()
	r.applyChanges(step{changes: s.pending})
	time.Sleep(exposure)
	r.dona("store release --reason soak")
}

// restoreAfter saves the store, runs lost, and then recovers from that backup as loseStore does.
func (r *rulesRun) restoreAfter(store string, s step, lost func()) {
	if store == redisStore {
		systest.Must(r.t, r.Redis.Do(systest.RedisPassword, "SAVE"))
		lost()
		r.loseStore(s, func() { systest.Must(r.t, r.restoreRedis()) })
		return
	}
	backup := r.backUpEmbedded()
	lost()
	r.replaceEmbedded(s, func() { r.dona("store restore " + backup + " --data-dir " + r.Hosts[0].DataDir) })
}

func (r *rulesRun) backUpEmbedded() (file string) {
	r.backups++
	file = fmt.Sprint("rules-", r.backups, ".backup")
	r.dona("store backup " + file)
	return file
}

// restoreTwice restores one backup again, as after a failed first attempt. The hosts restart in between,
// so that the running callers have versions from well after the first restore.
func (r *rulesRun) restoreTwice(s step, restore func()) {
	first, second := s, s
	first.pending, second.changes = nil, s.between
	r.loseStore(first, restore)
	back := r.history.outage(storeData)
	r.stopHosts(s, r.Hosts...)()
	r.until("the hosts are back", r.hostsReady)
	back()
	r.settle()
	r.loseStore(second, restore)
}

// restoreIntoNewDirectory follows the manual, which keeps only the keys and the copy of the rules.
func (r *rulesRun) restoreIntoNewDirectory(backup string) {
	dir, old := r.Hosts[0].DataDir, r.Path("kept")
	systest.Must(r.t, os.MkdirAll(old, 0o700))
	kept := []string{"ca", "attestation.key", "attestation.pem", "rules.cache"}
	for _, name := range kept {
		systest.Must(r.t, os.Rename(filepath.Join(dir, name), filepath.Join(old, name)))
	}
	systest.Must(r.t, os.RemoveAll(dir))
	r.dona("store restore " + backup + " --data-dir " + dir)
	for _, name := range kept {
		systest.Must(r.t, os.Rename(filepath.Join(old, name), filepath.Join(dir, name)))
	}
}
