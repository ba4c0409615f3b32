//go:build linux

package soak

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// configuration returns the commands that configure a deployment, with additional weights by service.
func (d *deployment) configuration(weights map[string]string) []string {
	commands, residency := []string{"pool config publish pool.yaml"}, " --region eu --rule-id eu-only"
	if d.boundary != nil { // it alone keeps the callers in eu
		commands, residency = slices.Concat(regionCommands, commands), ""
	}
	for _, service := range services {
		commands = append(commands,
			"policy set "+service+residency+` --probe http --probe-config {"path":"/remote"}`,
			"rollout weights "+service+" v1=100 "+weights[service],
			"ingress set "+service+" "+service+".test")
	}
	return commands
}

// writeFlags makes durable writes and records those that are acknowledged.
func (d *deployment) writeFlags(ctx context.Context) {
	for n := 0; !d.recovered.Load() && backoff.Sleep(ctx, 2*time.Second) == nil; n++ {
		name, start := fmt.Sprint("flag-", n), d.history.now()
		if _, err := d.Dona("--timeout 3s flag set shop " + name + " --type bool"); err == nil {
			d.history.acknowledged(name, start)
		}
	}
}

func (d *deployment) startRollout(service, canary, options string) bool {
	d.operating.Lock()
	defer d.operating.Unlock()
	d.history.startingRollout(service)
	_, err := d.Dona(fmt.Sprintf("--timeout 3s rollout start %s --stable v1 --canary %s --gate %s %s", service, canary, d.scenario.gate, options),
		"--steps", "50,100", "--step", "2s", "--min-requests", "5", "--max-error", "30")
	return err == nil
}

func active(r *donav1.RolloutStatus) bool {
	return slices.Contains([]donav1.RolloutStatus_State{
		donav1.RolloutStatus_STATE_PENDING, donav1.RolloutStatus_STATE_PROGRESSING, donav1.RolloutStatus_STATE_HOLDING,
	}, r.GetState())
}

// driveBadRollout starts the rollout, again if the store loses it, until it is rolled back.
func (d *deployment) driveBadRollout(ctx context.Context) {
	for wait := d.scenario.badStart; backoff.Sleep(ctx, wait) == nil && !d.history.badRolledBack(); wait = time.Second {
		if !active(d.history.rollout("shop")) {
			d.startRollout("shop", "bad", "")
		}
	}
}

// driveGoodRollout starts the rollout until it is promoted. A fault may roll it back,
// which is safe, but an attempt that starts after the recovery must succeed.
func (d *deployment) driveGoodRollout(ctx context.Context) {
	var previous string // the last rollout before such an attempt
	for wait := d.scenario.goodStart; backoff.Sleep(ctx, wait) == nil; wait = time.Second {
		r := d.history.rollout("web")
		switch {
		case active(r) || r.GetState() == donav1.RolloutStatus_STATE_PROMOTED:
		case r.GetCanaryVariant() != "good":
			d.startRollout("web", "good", "")
		case previous != "" && previous != r.GetId() && !d.history.starvedRecently():
			d.history.violate(recovery, "the good rollout failed without a fault: "+r.GetReason())
			return
		case d.recovered.Load() && d.startRollout("web", "good", "--retry"):
			previous = r.GetId()
		}
	}
}

// recoverStore follows the operations guide after the store has lost data: adopt the
// store, restore the configuration and release it. Other faults may still be active;
// ownFaults is 1 if the loss itself counts among them. restoreSite does the site's part.
func (d *deployment) recoverStore(ownFaults int32, restoreSite func() error) {
	d.operating.Lock()
	defer d.operating.Unlock()
	var restored, released bool
	mayAdoptOffline := d.Redis != nil
	var alone time.Duration // since when this is the only fault
	for ; ; time.Sleep(500 * time.Millisecond) {
		ready, foreign, err := d.adoptIfForeign()
		restored = restored && foreign == 0
		if !restored && ready > 0 && foreign == 0 {
			err = d.restoreConfiguration(restoreSite)
			restored, released = err == nil, false
		}
		if restored && !released {
			err = d.release()
			released = err == nil
		}
		switch {
		case restored && released && ready == len(d.Hosts):
			return
		case d.unhealed.Load() > ownFaults || alone == 0:
			alone = d.history.now()
		case d.overdue(alone, systest.Patience, fmt.Sprint("recovering the store: ", err)):
			return
		case ready+foreign == 0 && mayAdoptOffline && d.history.elapsed(alone) > 5*time.Second:
			d.adoptOffline()
			restored, mayAdoptOffline = false, false
		}
	}
}

func (d *deployment) adoptIfForeign() (ready, foreign int, problem error) {
	for _, h := range d.Hosts {
		switch state, err := d.storeState(h); {
		case state == "ready":
			ready++
		case strings.HasPrefix(state, "foreign"):
			_, problem = d.Run(d.Program("dona"), "--host", h.GRPC, "--identity", d.Admin, "store", "adopt", "--reason", "soak")
			d.history.event("operator: adoption on %s (%s); error: %v", h.Name, state, problem)
			return ready, 1, problem
		default:
			problem = errors.Join(fmt.Errorf("the store of %s is %q", h.Name, state), err)
		}
	}
	return ready, 0, problem
}

// adoptOffline is for hosts that have no certificate to accept the operator with.
func (d *deployment) adoptOffline() {
	h := d.Hosts[0]
	h.Stop(systest.Patience)
	_, err := d.Run(d.Program("dona-host"), "adopt", "--config", h.Config, "--reason", "soak")
	d.history.event("operator: offline adoption; error: %v", err)
	if err := d.restart(h.Process); err != nil {
		d.t.Errorf("the harness could not restart %s: %v", h.Name, err)
	}
}

func (d *deployment) restoreConfiguration(restoreSite func() error) error {
	for _, service := range services {
		// An older copy can contain a live or a promoted rollout. Both start over.
		if _, err := d.Dona("rollout rollback " + service); err != nil && !strings.Contains(err.Error(), "no rollout") {
			d.history.event("operator: %v", err)
		}
	}
	for _, command := range d.configuration(map[string]string{"shop": "bad=0", "web": "old=0"}) {
		if _, err := d.Dona(command); err != nil {
			return fmt.Errorf("%s: %w", command, err)
		}
	}
	if err := restoreSite(); err != nil {
		return err
	}
	d.history.event("operator: configuration restored")
	return nil
}

// release releases the store once the proxies have passed their first checks.
func (d *deployment) release() error {
	list, err := d.Dona("pool proxies")
	if err != nil {
		return err
	}
	if strings.Count(string(list), "AVAILABLE") != len(upstreams) {
		return fmt.Errorf("not every proxy is available: %s", list)
	}
	_, err = d.Dona("store release --reason soak")
	d.history.event("operator: release; error: %v", err)
	return err
}
