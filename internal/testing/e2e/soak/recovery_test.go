//go:build linux

package soak

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// warmedUp reports whether the deployment is ready for the first fault.
func (d *deployment) warmedUp() error {
	err := errors.Join(d.checkerReady(), d.history.servedBy("egress", "v1"))
	for _, service := range services {
		err = errors.Join(err, d.history.servedBy(service, "v1"))
	}
	return errors.Join(err, d.history.servedBy(siteService, "v1"))
}

// awaitRecovery checks that everything converges once the faults have ended.
func (d *deployment) awaitRecovery() {
	defer d.checkKeys()
	defer d.readSentinelLogs()
	identities := func() error { return identitiesValid(d.identities) }
	if !d.await("the deployment recovered", d.hostsReady, identities, d.endpointsListed, d.checkerReady) {
		return
	}
	d.recovered.Store(true)
	d.disturbed.Store(false)
	var lastRelease sync.WaitGroup
	lastRelease.Go(func() { d.site.perform((*site).releaseAfterFaults) })
	if d.await("the rollouts finished", d.rolloutsFinished) && d.await("the operator made a change", d.change) {
		d.await("every caller followed the change", d.changeFollowed)
	}
	lastRelease.Wait()
	d.await("the kill switches were read", d.findLostKillSwitches)
	d.await("the store has every acknowledged write", d.writesKept, func() error {
		_, err := d.Dona("store check")
		return err
	})
}

// await records a violation unless all checks pass within the deadline, which starts once
// the faults have ended.
func (d *deployment) await(goal string, checks ...func() error) bool {
	return d.awaitWithin(systest.Patience, goal, checks...)
}

func (d *deployment) awaitWithin(limit time.Duration, goal string, checks ...func() error) bool {
	waitedFor := ""
	for start := d.history.now(); ; time.Sleep(500 * time.Millisecond) {
		var problems []string
		for _, check := range checks {
			if err := check(); err != nil {
				problems = append(problems, strings.ReplaceAll(err.Error(), "\n", "; "))
			}
		}
		if len(problems) == 0 {
			d.history.event("%s%s", goal, waitedFor)
			return true
		}
		waitedFor = "; until then: " + problems[0]
		if d.unhealed.Load() > 0 {
			start = d.history.now()
		}
		if d.overdue(start, limit, fmt.Sprintf("waiting until %s: %s", goal, strings.Join(problems, "; "))) {
			return false
		}
	}
}

// overdue reports and records that a wait has missed its deadline. Time in which the
// machine was starved does not count, until there is too much of it for any verdict.
func (d *deployment) overdue(start, limit time.Duration, problem string) bool {
	switch {
	case d.history.elapsed(start) > limit:
		d.history.violate(recovery, "timed out "+problem)
	case d.history.now()-start > limit+3*systest.Patience:
		d.history.violate(noVerdict, "the machine was starved while "+problem)
	default:
		return false
	}
	return true
}

func (d *deployment) hostsReady() error {
	if err := d.sentinelsSettled(); err != nil {
		return err
	}
	for _, h := range d.Hosts {
		if state, err := d.storeState(h); err != nil {
			return fmt.Errorf("%s: %w", h.Name, err)
		} else if state != "ready" {
			return fmt.Errorf("the store of %s is %s", h.Name, state)
		}
	}
	return nil
}

func identitiesValid(dirs []string) error {
	var invalid []string
	for _, dir := range dirs {
		if leaf, err := systest.Certificate(dir); err != nil || time.Now().After(leaf.NotAfter) {
			invalid = append(invalid, filepath.Base(dir))
		}
	}
	if len(invalid) > 0 {
		return fmt.Errorf("expired or invalid identities: %v", invalid)
	}
	return nil
}

func (d *deployment) endpointsListed() error {
	for _, h := range d.Hosts {
		for _, service := range services {
			status, err := d.status(h, service)
			if err != nil {
				return fmt.Errorf("%s: %w", h.Name, err)
			}
			for _, i := range instances(d.scenario.replicas) {
				listed := func(e *donav1.Endpoint) bool { return e.GetId() == i.name && e.GetLbWeight() > 0 }
				if i.service == service && !slices.ContainsFunc(status.GetConfig().GetEndpoints(), listed) {
					return fmt.Errorf("%s does not list %s", h.Name, i.name)
				}
			}
		}
	}
	return nil
}

func (d *deployment) checkerReady() error {
	if status, body, err := fetch(d.addresses["checker"], "checker", "/readyz", probeTimeout); status != http.StatusOK {
		return errors.Join(fmt.Errorf("the checker is not ready: %s", body), err)
	}
	return nil
}

func (d *deployment) rolloutsFinished() error {
	if r := d.history.rollout("shop"); active(r) || !d.history.badRolledBack() {
		return fmt.Errorf("the bad rollout is %s: %s", r.GetState(), r.GetReason())
	}
	if r := d.history.rollout("web"); !d.history.promoted() {
		return fmt.Errorf("the good rollout is %s: %s", r.GetState(), r.GetReason())
	}
	return errors.Join(d.history.servedBy("shop", "v1"), d.history.servedBy("web", "good"))
}

// change writes something for each kind of watch, to show that none is stuck.
func (d *deployment) change() error {
	d.Write("pool.yaml", strings.Replace(d.poolConfig, "[egress.test]", "[egress.test, new.test]", 1))
	for _, command := range []string{"pool config publish pool.yaml", "ingress set shop added.test", "flag set web back --percent 100 --variant v1"} {
		if _, err := d.Dona(command); err != nil {
			return err
		}
	}
	return nil
}

func (d *deployment) changeFollowed() error {
	for caller, name := range map[string]string{"gateway": "new", "proxy": "added"} {
		if status, body, err := fetch(d.addresses[caller], name, "/", upstreamTimeout); status != http.StatusOK {
			return errors.Join(fmt.Errorf("%s returns %d for %s.test: %s", caller, status, name, body), err)
		}
	}
	return errors.Join(d.history.servedBy("web", "v1"), d.history.servedBy("egress", "v1"))
}

func (d *deployment) writesKept() error {
	required := d.history.durableWrites()
	status, err := d.status(d.Hosts[0], "shop")
	if err != nil {
		return err
	}
	for _, flag := range status.GetConfig().GetFlags() {
		required = slices.DeleteFunc(required, func(name string) bool { return name == flag.GetFlag() })
	}
	if len(required) > 0 {
		return fmt.Errorf("lost %v", required)
	}
	return nil
}

func (d *deployment) readKeys() map[string]string {
	keys := map[string]string{}
	for _, h := range d.Hosts {
		paths, _ := filepath.Glob(filepath.Join(h.DataDir, "ca", "*.pem"))
		if len(paths) == 0 {
			d.t.Fatalf("%s has no CA key", h.Name)
		}
		for _, path := range append(paths, filepath.Join(h.DataDir, "attestation.key")) {
			key, err := os.ReadFile(path)
			systest.Must(d.t, err)
			keys[path] = string(key)
		}
	}
	return keys
}

func (d *deployment) checkKeys() {
	for path, want := range d.keys {
		if got, _ := os.ReadFile(path); string(got) != want {
			d.history.violate(recovery, "lost the key "+strings.TrimPrefix(path, d.Path()+"/"))
		}
	}
}
