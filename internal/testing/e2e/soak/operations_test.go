//go:build linux

package soak

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// operation is an operator's work on the site.
type operation struct {
	prepare func(*site) // before the faults; optional
	run     func(*site) // starts during the faults
	finish  func(*site) // after the faults; by default, only the current version may remain

	weight           int      // how often it is drawn
	stores           []string // likewise by repetition
	controls         []string // targets that it impairs itself, so that no fault may
	survivesDataLoss bool     // a fault may erase or restore the store
	anyGate          bool     // it uses the scenario's gate instead of compare
	ownProxy         bool     // the proxy calls only the site, so its reports contain no residency decisions
}

var (
	anyStore       = []string{embeddedStore, redisStore, redisStore, redisStore, replicatedStore, sentinelStore, sentinelStore}
	mostlySentinel = []string{embeddedStore, redisStore, sentinelStore, sentinelStore, sentinelStore}
	siteLinks      = []string{"site>host-a", "site>host-b"}
)

var operations map[string]operation

// The operations refer to this map, so it cannot have an initializer.
func init() {
	operations = map[string]operation{
		"two-releases": {
			run: (*site).startTwoReleases, finish: (*site).awaitRegistrations,
			weight: 5, stores: append([]string{redisStore, redisStore, redisStore}, anyStore...), survivesDataLoss: true, anyGate: true,
		},
		"old-redis-backup": {
			prepare: (*site).outdateRedisBackup, run: (*site).restoreOldRedisBackup,
			weight: 1, stores: []string{redisStore}, controls: []string{"redis"},
		},
		"old-embedded-backup": {
			prepare: (*site).outdateEmbeddedBackup, run: (*site).restoreOldEmbeddedBackup,
			weight: 1, stores: []string{embeddedStore}, controls: hostNames[:1],
		},
		"lose-replica": {
			prepare: (*site).startSlowRollout, run: (*site).loseReplica,
			weight: 1, stores: []string{replicatedStore},
		},
		"rollback-to-retired": {
			prepare: (*site).retireVersion, run: (*site).rollBackToRetired,
			weight: 3, stores: mostlySentinel, ownProxy: true,
		},
		"rollback-to-standby": {
			prepare: (*site).failHotfix, run: (*site).rollBackToStandby,
			weight: 1, stores: mostlySentinel,
		},
		"delete-and-rollback-cut-off": {
			prepare: (*site).retireVersionAndCutOff, run: (*site).rollBackWhileCutOff,
			weight: 2, stores: anyStore, controls: siteLinks,
		},
		"reboot":       {prepare: (*site).retireVersion, run: (*site).reboot, weight: 1, stores: anyStore},
		"old-export":   {prepare: (*site).outdateExport, run: (*site).applyOldExport, weight: 1, stores: anyStore},
		"late-failure": {prepare: (*site).releaseWithStandby, run: (*site).failAfterPromotion, weight: 2, stores: anyStore},
		"reuse-port":   {prepare: (*site).reusePort, run: (*site).restartInstances, weight: 1, stores: anyStore},
	}
}

// startTwoReleases starts a good and a bad version in either order, without waiting for their rollouts.
func (s *site) startTwoReleases() {
	starts := []func(){
		func() {
			variant := s.newVersion()
			s.startInstances(variant, 1)
			s.allow(variant)
		},
		func() { s.startInstances(s.addVersion("bad"), 1) },
	}
	gap := 3*s.scenario.badStart - s.scenario.goodStart
	if gap < 0 {
		slices.Reverse(starts)
	}
	starts[0]()
	time.Sleep(gap.Abs())
	starts[1]()
}

// awaitRegistrations waits until the hosts know both releases, so that the next one is newer.
func (s *site) awaitRegistrations() {
	s.until("the earlier releases have registered", func() error {
		for _, variant := range []string{"v1", "v2", "bad"} {
			listed, err := s.endpoints(variant)
			if err != nil {
				return err
			}
			if len(listed) < len(s.instancesOf(variant)) {
				return errors.New(variant + " is not listed")
			}
		}
		return nil
	})
}

// retireVersion releases a version, and waits until its predecessor has exited.
func (s *site) retireVersion() {
	s.release()
	s.settle()
}

// releaseBroken starts a version that is rolled back, and returns it repaired.
func (s *site) releaseBroken() string {
	variant := s.newVersion()
	defer s.breakVersion(variant)()
	s.startInstances(variant, siteInstances)
	s.failedRollout = s.awaitRollout(variant, donav1.RolloutStatus_STATE_ROLLED_BACK).GetId()
	return variant
}

// lift lifts a variant's quarantine, unless an earlier attempt has.
func (s *site) lift(variant string) {
	s.until("operator: dona rollout lift site "+variant, func() error {
		_, err := s.Dona("rollout lift site " + variant)
		if err != nil && strings.Contains(err.Error(), "not quarantined") {
			return nil
		}
		s.requireRepeatable(err)
		return err
	})
}

// In the backup, the version that now serves is quarantined.
func (s *site) outdateRedisBackup() {
	variant := s.releaseBroken()
	s.settle()
	systest.Must(s.t, s.Redis.Do(systest.RedisPassword, "SAVE"))
	s.lift(variant)
	s.promote(variant)
	s.settle()
}

func (s *site) restoreOldRedisBackup() {
	s.history.event("operator: restoring the backup of Redis")
	defer s.history.outage(faultOn + "redis")()
	defer s.history.losingData()()
	systest.Must(s.t, s.restoreRedis())
	s.history.discarded(s.history.began)
	inspected := false
	s.recoverStore(0, func() error {
		if !inspected {
			s.awaitEndpoints(s.current, siteInstances)
			s.keepsRunning(s.current, 5*time.Second)
			s.awaitStatus("dona store release")
			inspected = true
		}
		s.lift(s.current)
		s.dona("rollout weights site %s=100", s.current)
		return nil
	})
}

// The backup knows neither the current version nor its standby.
func (s *site) outdateEmbeddedBackup() {
	s.dona("store backup old.backup")
	s.retireVersion()
	s.configure(shortStep, long)
	s.release()
}

// The standby reconnects last.
func (s *site) restoreOldEmbeddedBackup() {
	signalStandby := func(signal syscall.Signal) {
		for _, p := range s.instancesOf(s.previous) {
			p.Signal(signal)
		}
	}
	host := s.Hosts[0]
	defer s.history.outage(faultOn + host.Name)()
	defer s.history.losingData()()
	host.Stop(systest.Patience)
	s.history.discarded(s.history.began)
	signalStandby(syscall.SIGSTOP)
	systest.Must(s.t, os.Rename(filepath.Join(host.DataDir, "store.db"), s.Path("replaced.db")))
	s.dona("store restore old.backup --data-dir %s", host.DataDir)
	reconnected := s.history.outage(justRestored)
	host.Launch()
	s.awaitEndpoints(s.current, siteInstances)
	s.awaitServing(s.history.now())
	reconnected()
	signalStandby(syscall.SIGCONT)
	s.keepsRunning(s.current, 12*time.Second)
	s.awaitStatus("dona rollout weights site")
	s.recoverStore(0, func() error {
		s.dona("rollout weights site %s=100", s.current)
		return nil
	})
}

func (s *site) startSlowRollout() {
	s.configure(long, shortStandby)
	s.dona("flag set site checkout --type bool")
	variant := s.newVersion()
	s.startInstances(variant, siteInstances)
	s.awaitRollout(variant, donav1.RolloutStatus_STATE_PROGRESSING)
}

func (s *site) loseReplica() {
	variant := fmt.Sprint("v", s.versions)
	s.history.event("FAULT the replica is killed")
	s.replica.Kill()
	defer func() { systest.Must(s.t, s.replica.Start()) }() // also if the operation is abandoned
	s.breakVersion(variant)
	s.awaitRollout(variant, donav1.RolloutStatus_STATE_ROLLED_BACK)
	s.awaitStatus("replicas")
	s.until("the kill switch applies without the replica", func() error {
		w, err := s.writeUrgently("kill switch", "flag set site checkout --disabled")
		if w.replicated {
			s.require(safety, errors.New("a kill switch was acknowledged without a warning about the replica"))
		}
		if err != nil && !s.scenario.affects(operatorPath(s.scenario.hosts())...) && !s.history.starvedRecently() {
			s.require(safety, err)
		}
		return err
	})
	if _, err := s.Dona("--timeout 1s rollout lift site " + variant); err == nil {
		s.require(safety, errors.New("a quarantine was lifted without the replica"))
	}
	systest.Must(s.t, s.replica.Start())
	s.until("the replica is back", s.hostsReady)
	s.configure(shortStep, shortStandby)
}

// operatorPath lists the fault targets that can make a command fail.
func operatorPath(hosts []string) (targets []string) {
	for _, host := range hosts {
		targets = append(targets, "redis", host, host+">redis", "operator>"+host)
	}
	return targets
}

// The machines boot into a retired version, and the operator has to start the current one.
func (s *site) reboot() {
	defer s.history.outage(stoppedByTest)()
	s.stopInstances(s.current)
	s.startInstances(s.previous, siteInstances)
	s.keepsRunning(s.previous, 4*time.Second)
	s.awaitStatus("callers get no endpoint")
	s.awaitStatus(s.current + " has no running instance")
	s.keepsRunning(s.previous, 0)
	s.startInstances(s.current, siteInstances)
	s.awaitServing(s.history.now())
}

// The operator returns to a version that has exited, and starts it again.
func (s *site) rollBackToRetired() {
	target := s.previous
	s.rollBack(target, "--to "+target, func() {
		s.startInstances(target, siteInstances)
		s.allow(target)
	})
}

func (s *site) retireVersionAndCutOff() {
	s.retireVersion()
	s.cutOff()
}

// The operator fails to delete the site, returns to a version that has exited, and starts its
// instances one by one.
func (s *site) rollBackWhileCutOff() {
	defer s.reconnect() // also if the operation is abandoned
	s.tryToDelete()
	from, target := s.current, s.previous
	s.rollBack(target, "", func() {
		time.Sleep(2 * time.Second)
		s.reconnect()
		s.awaitEndpoints(from, siteInstances)
		s.startInstances(target, 1)
	})
	s.awaitServing(0)
	s.keepsRunning(from, 6*time.Second)
	s.startInstances(target, siteInstances-1)
}

func (s *site) failHotfix() {
	s.configure(shortStep, long)
	s.release()
	s.releaseBroken()
}

func (s *site) rollBackToStandby() {
	s.rollBack(s.previous, "--to "+s.previous, func() {})
	s.configure(shortStep, shortStandby)
}

// tryToDelete makes only one attempt, because the hosts forget the callers' use during a long fault.
func (s *site) tryToDelete() {
	_, err := s.Dona("--timeout 5s service delete site")
	if err == nil {
		s.require(safety, errors.New("a service that callers use was deleted"))
	}
	mayFail := s.scenario.affects(operatorPath(s.scenario.hosts())...) || s.history.starvedRecently()
	if !mayFail && !strings.Contains(err.Error(), "callers still use") {
		s.require(safety, fmt.Errorf("deleting a service that callers use was not rejected for that: %w", err))
	}
}

func (s *site) outdateExport() {
	s.Write("export.yaml", s.dona("export site"))
	s.release()
}

func (s *site) applyOldExport() {
	s.dona("apply -f export.yaml")
	s.awaitRollout(s.current, donav1.RolloutStatus_STATE_PROMOTED)
	s.release()
}

// releaseWithStandby leaves a standby whose time is up soon after the operation starts. If a fault
// can keep the reports from the hosts, they would be right to stop it then, so it gets longer.
func (s *site) releaseWithStandby() {
	standby := s.scenario.operationStart.Round(time.Second) + 10*time.Second
	if s.scenario.affects(sitePath(s.scenario.hosts())...) {
		standby = long
	}
	s.configure(shortStep, standby)
	s.release()
}

func (s *site) failAfterPromotion() {
	broken := s.current
	s.expect(s.previous)
	s.breakVersion(broken)
	s.awaitRollout(broken, donav1.RolloutStatus_STATE_ROLLED_BACK)
	s.configure(shortStep, shortStandby)
}

// Another program takes the port of a killed instance. Callers trust an address until they learn
// that it is forgotten, so this precedes the faults.
func (s *site) reusePort() {
	all := s.awaitEndpoints(s.current, siteInstances)
	killed := s.history.outage(stoppedByTest)
	s.instancesOf(s.current)[0].Kill()
	left := s.awaitEndpoints(s.current, 1)[0]
	killed()
	address := slices.DeleteFunc(all, func(e *donav1.Endpoint) bool { return e.Id == left.Id })[0].Address
	time.Sleep(6 * time.Second)
	s.Start(stranger.name, nil, s.self(), "app", stranger.name, stranger.variant, address, s.Path())
}

func (s *site) restartInstances() {
	defer s.history.outage(stoppedByTest)()
	s.stopInstances(s.current)
	time.Sleep(2 * time.Second)
	s.startInstances(s.current, siteInstances)
	s.awaitServing(s.history.now())
}
