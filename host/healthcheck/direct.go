package healthcheck

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/plugins/probe"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Direct checks an endpoint from this host now, outside the schedule. It stores nothing.
type Direct struct {
	Prober    Prober
	Forwarder probe.Forwarder
	Timeout   time.Duration
	// Await returns once a plugin, which starts on first use, is ready or has failed.
	Await func(ctx context.Context, plugin string) error
}

// A Result is what a direct check has found. Its times are by this host's clock.
type Result struct {
	probe.Observation
	Started, Ended time.Time
}

// Passed reports whether the check has succeeded.
func (r Result) Passed() bool { return r.Result == success }

// Failed is false for an inconclusive check.
func (r Result) Failed() bool { return r.Result == failure }

// String describes the result as the status does.
func (r Result) String() string { return statusReason(r.seen()) }

func (r Result) seen() *statev1.CheckSeen {
	return &statev1.CheckSeen{Result: r.Result, ErrorClass: r.ErrorClass, Detail: r.Detail, Status: r.Status, LatencyMs: uint32(r.Latency.Milliseconds())}
}

// StoreTimes returns Started and Ended by the store's clock.
func (r Result) StoreTimes(tx store.ReadTx) (startedMs, endedMs int64) {
	ended := tx.Now().Add(-time.Since(r.Ended))
	return ended.Add(r.Started.Sub(r.Ended)).UnixMilli(), ended.UnixMilli()
}

// Check makes one check of a service's endpoint, as the host's checker would.
func (d *Direct) Check(ctx context.Context, service string, how Scope, t Target) Result {
	req := &pluginv1.CheckRequest{EndpointAddress: t.Address, Level: basic, Timeout: durationpb.New(d.Timeout), Service: service, Variant: t.Variant}
	_ = json.Unmarshal([]byte(t.Labels), &req.Labels) // it is empty without labels
	_ = d.Await(ctx, how.Probe)                       // the check reports a failure
	ctx, cancel := context.WithTimeout(ctx, d.Timeout+probe.Slack)
	defer cancel()
	if how.Forwards && t.Tunnel {
		ctx = probe.WithForwarder(ctx, d.Forwarder)
	}
	started := time.Now()
	seen, err := d.Prober.Check(ctx, how.Probe, how.Config, req)
	if err != nil {
		seen.Result, seen.Detail = inconclusive, cmp.Or(seen.Detail, err.Error())
	}
	return Result{seen, started, time.Now()}
}

// Digest identifies the probe and its configuration.
func (s Scope) Digest() []byte { return s.digest(Target{}) }

// NamesPort reports whether the configuration selects another port than the endpoint's.
func (s Scope) NamesPort() bool {
	config := s.Config.GetFields()
	return config["port"].GetNumberValue() != 0 || config["port_label"].GetStringValue() != ""
}

// Restore makes a target available immediately, because it has passed a direct check. A scheduled
// check that started before that one no longer counts.
func Restore(tx store.Tx, plane, scope string, t Target, r Result) error {
	p := place{plane, scope, t.ID}
	task, err := loadCheck(tx, p)
	if task == nil || task.RegisteredMs != t.RegisteredMs {
		return err
	}
	startedMs, endedMs := r.StoreTimes(tx)
	task.Health = &statev1.CheckHealth{Health: available, Successes: 1, IssuedMs: startedMs}
	task.Seen = r.seen()
	task.Seen.AtMs = endedMs
	task.DueMs = min(task.DueMs, endedMs) // it may have backed off
	if err := saveCheck(tx, p, task); err != nil {
		return err
	}
	return settle(tx, group{plane, scope})
}

// CheckedOutside reports whether external checkers run a probe.
func CheckedOutside(tx store.ReadTx, how Scope) (bool, error) {
	live, err := liveCheckers(tx, tx.Now().UnixMilli())
	outside, _ := able(live, how.Probe, how.level())
	return outside > 0, err
}

// forwards reports whether a host's checker must forward the probe's connections to a target.
func forwards(tx store.ReadTx, plane Plane, scope string, how Scope, id string) (bool, error) {
	if !how.Forwards {
		return false, nil
	}
	targets, err := plane.Targets(tx, scope)
	return slices.ContainsFunc(targets, func(t Target) bool { return t.ID == id && t.Tunnel }), err
}
