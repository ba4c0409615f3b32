//go:build linux

package soak

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	killSwitches       = 12
	killSwitchInterval = 2500 * time.Millisecond
)

// urgentWrite is an acknowledged rollback or kill switch. Both apply even with too few replicas.
type urgentWrite struct {
	span
	kind       string
	flag       string // of a kill switch
	replicated bool   // the CLI printed no warning
}

// writeUrgently runs a rollback or a kill switch once.
func (d *deployment) writeUrgently(kind, command string) (urgentWrite, error) {
	start := d.history.now()
	args := append([]string{"--identity", d.Admin, "--timeout", "10s"}, strings.Fields(command)...)
	out, code := d.Exec(d.Operator.Env(), d.Program("dona"), args...)
	if code != 0 {
		err := fmt.Errorf("dona %s exited %d: %s", command, code, strings.TrimSpace(out))
		d.history.event("operator: %v", err)
		return urgentWrite{}, err
	}
	w := urgentWrite{span: span{start, d.history.now()}, kind: kind, replicated: !strings.Contains(out, "not replicated")}
	d.history.event("operator: dona %s; replicated: %t", command, w.replicated)
	return w, nil
}

func (h *history) lose(w urgentWrite) {
	defer h.lock()()
	h.note("observer: lost the %s %s of %s", w.kind, w.flag, h.clock(w.end))
	h.lostWrites = append(h.lostWrites, w)
}

func killSwitchName(n int) string { return fmt.Sprint("feature-", n) }

// createKillSwitches creates the flags in advance, because that requires every replica.
func (d *deployment) createKillSwitches() {
	client := donav1.NewControlPlaneClient(d.Hosts[0].Conn)
	for n := range killSwitches {
		rule := &donav1.FlagRule{
			Service: "shop", Flag: killSwitchName(n), Type: donav1.FlagType_FLAG_TYPE_BOOL,
			Values:         []*donav1.FlagValue{{Variant: "on", Json: "true"}, {Variant: "off", Json: "false"}},
			DefaultVariant: "off", RolloutVariant: "on", RolloutPercent: 100,
		}
		systest.Eventually(d.t, func() error {
			_, err := client.SetFlag(d.t.Context(), &donav1.SetFlagRequest{Rule: rule})
			return err
		})
	}
}

// disableFlags uses the kill switches at a fixed rate while there are faults.
func (d *deployment) disableFlags(ctx context.Context) {
	var all sync.WaitGroup
	defer all.Wait()
	for n := range killSwitches {
		if backoff.Sleep(ctx, killSwitchInterval) != nil || d.unhealed.Load() == 0 {
			return
		}
		all.Go(func() { d.disableFlag(killSwitchName(n)) })
	}
}

func (d *deployment) disableFlag(name string) {
	w, err := d.writeUrgently("kill switch", "flag set shop "+name+" --disabled")
	if err != nil {
		return
	}
	w.flag = name
	defer d.history.lock()()
	d.history.killSwitches = append(d.history.killSwitches, w)
}

// findLostKillSwitches records the acknowledged kill switches whose flags are enabled.
func (d *deployment) findLostKillSwitches() error {
	unlock := d.history.lock()
	acknowledged := slices.Clone(d.history.killSwitches)
	unlock()
	status, err := d.anyStatus("shop")
	if err != nil {
		return err
	}
	for _, w := range acknowledged {
		inForce := func(f *donav1.FlagRule) bool { return f.GetFlag() == w.flag && f.GetDisabled() }
		if !slices.ContainsFunc(status.GetConfig().GetFlags(), inForce) {
			d.history.lose(w)
		}
	}
	return nil
}

// rollBack returns the site to an earlier version, and then calls next. If a failover loses the
// rollback, it repeats both, as the alarm tells an operator to.
func (s *site) rollBack(target, options string, next func()) {
	from := s.current
	retired := len(s.instancesOf(target)) == 0
	for {
		w, acknowledged := s.requestRollback(target, options)
		if !retired {
			s.allow(target)
		}
		next()
		if s.sentinels == nil || w.replicated {
			s.expect(target)
		}
		var inForce bool
		s.until("no failover can undo the rollback", s.storeSettled, func() (err error) {
			inForce, err = s.rolledBackTo(target)
			return err
		})
		if inForce {
			s.expect(target)
			return
		}
		if acknowledged {
			s.history.lose(w)
		}
		s.expect(from)
		if retired {
			s.stopInstances(target)
		}
	}
}

func (s *site) storeSettled() error {
	if s.sentinels == nil {
		return nil
	}
	if s.unhealed.Load() > 0 {
		return errFaultsActive
	}
	return s.hostsReady()
}

// requestRollback repeats a rollback until it is acknowledged, or the status shows that a failed
// attempt has applied it.
func (s *site) requestRollback(target, options string) (w urgentWrite, acknowledged bool) {
	var failed error
	s.until("the site is rolled back to "+target, func() error {
		if failed != nil {
			applied, err := s.rolledBackTo(target)
			if applied || err != nil {
				return err
			}
			s.requireRepeatable(failed)
		}
		w, failed = s.writeUrgently("rollback", "rollout rollback site "+options)
		return failed
	})
	return w, failed == nil
}

// rolledBackTo reports whether a version has all traffic, or gets it as soon as it can serve.
func (s *site) rolledBackTo(target string) (bool, error) {
	status, err := s.anyStatus(siteService)
	r := status.GetRollout()
	deferred := r.GetState() == donav1.RolloutStatus_STATE_HOLDING && r.GetStableVariant() == target
	hasTraffic := func(w *donav1.VariantWeight) bool { return w.GetVariant() == target && w.GetWeight() == 100 }
	return deferred || slices.ContainsFunc(status.GetConfig().GetWeights(), hasTraffic), err
}
