package api

import (
	"context"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/callerhealth"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Clock tells the wall clock's time, by which clients' times are judged.
type Clock func() time.Time

// GetStatus shows one service as it is at one revision.
func (s *ControlPlane) GetStatus(ctx context.Context, req *donav1.GetStatusRequest) (*donav1.StatusReply, error) {
	if err := refusal.Check("service", limits.Service(req.Service)); err != nil {
		return nil, err
	}
	reply, _, err := s.status(ctx, req.Service, nil)
	return reply, err
}

// status reads a service at one revision. What did not change is taken from the
// snapshot of an earlier call.
func (s *ControlPlane) status(ctx context.Context, name string, before *service.Snapshot) (reply *donav1.StatusReply, built *service.Snapshot, err error) {
	var crossing string
	err = s.Store.View(ctx, func(tx store.ReadTx) error {
		reply = &donav1.StatusReply{}
		exists, err := s.Plane.Exists(tx, name)
		if err != nil {
			return err
		}
		if !exists {
			return refusal.New(refusal.NotFound, "service %s not found: register an endpoint or set a flag or policy to create it", name)
		}
		if reply.Rollout, err = s.Rollouts.Status(tx, name); err != nil && !refusal.Is(err, refusal.NotFound) {
			return err
		}
		if reply.Stats, err = s.Rollouts.Stats(tx, name, s.Wall()); err != nil {
			return err
		}
		if reply.Exposures, err = flags.Exposures(tx, name, s.Wall()); err != nil {
			return err
		}
		if reply.Policy, err = s.Plane.Policy(tx, name); err != nil {
			return err
		}
		if err := s.delivered(tx, name, reply); err != nil {
			return err
		}
		if crossing, err = regions.RecentCrossing(tx, name); err != nil {
			return err
		}
		plan, err := s.Plane.Plan(tx, name)
		if err != nil {
			return err
		}
		reply.PlanNote = plan.Note
		checkWarnings, err := s.Rollouts.CheckWarnings(tx, name)
		if err != nil {
			return err
		}
		seq, hash, err := s.Audit.Head(tx, name)
		if err != nil {
			return err
		}
		reply.AuditSequence, reply.AuditHead = seq, hex.EncodeToString(hash[:])
		// What is most comes last: on a shared store each round trip reads, and decodes,
		// what came before once more.
		if reply.Checks, err = s.Checks.Status(tx, service.CheckPlane, name); err != nil {
			return err
		}
		if built, err = s.Plane.Build(tx, name, before); err != nil {
			return err
		}
		reply.Config, reply.Warnings = withoutCookieKey(built.Config), append(built.Warnings(reply.Stats), checkWarnings...)
		callerWarnings, err := callerledger.Warnings(tx, name)
		if err != nil {
			return err
		}
		reply.Warnings = append(reply.Warnings, callerWarnings...)
		unitWarnings, err := flags.UnitWarnings(tx, built.Config, s.Wall())
		if err != nil {
			return err
		}
		reply.Warnings = append(reply.Warnings, unitWarnings...)
		if err := s.Plane.AddVariantStatus(tx, built, reply); err != nil {
			return err
		}
		if reply.Traffic, err = built.Traffic(tx); err != nil {
			return err
		}
		if err := addConnectionStatus(tx, built, reply); err != nil {
			return err
		}
		if reply.Connections.GetTcp() {
			if reply.Connections.LastSwitch, err = s.Plane.Connections.LastSwitch(tx, built.Config.Service); err != nil {
				return err
			}
		}
		if err := s.Plane.Failover.AddStatus(tx, name, reply); err != nil {
			return err
		}
		reply.Health, err = callerhealth.Explain(tx, s.Plane, reply)
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	if s.Redact != nil {
		reply.Policy = s.Redact(reply.Policy)
	}
	reply.Watchers, reply.Health.Alarms = s.watchers(name), s.serviceAlarms(name, crossing)
	reply.Warnings = s.Denials.AddWarnings(name, reply.Warnings)
	s.addXDSStatus(reply, built)
	return reply, built, nil
}

// serviceAlarms returns the alarms of a service's status. crossing may be empty.
func (s *ControlPlane) serviceAlarms(service, crossing string) []string {
	alarms := slices.Concat(s.alarmsFor(service), s.Presence.MissingAlarmsOf(service), s.Denials.AlarmsOf(service))
	if crossing != "" {
		alarms = append(alarms, crossing)
	}
	return alarms
}

// alarmsFor returns the alarms that can explain a service's trouble. It omits those that name
// other services, which the caller may not be allowed to see.
func (s *ControlPlane) alarmsFor(service string) (lines []string) {
	if s.Alarms == nil {
		return nil
	}
	for _, incident := range s.Rollouts.Incidents() {
		if incident.Service == service {
			lines = append(lines, incident.Texts...)
		}
	}
	active := s.Alarms()
	for _, text := range slices.Concat(active["controller"], active["certificate"], active["sharing"], active["plaintext"]) {
		if text, ok := strings.CutPrefix(text, "service "+service+": "); ok {
			lines = append(lines, text)
		}
	}
	if state := s.Store.Info().State; state != "ready" {
		lines = append(lines, "store: "+strings.TrimPrefix(state, "store: "))
	}
	return append(lines, active["adoption"]...)
}

func (s *ControlPlane) watchers(service string) *donav1.WatcherSummary {
	sum := s.Feeds.Summary(service)
	w := &donav1.WatcherSummary{
		Connected: uint32(sum.Connected), OnCurrentVersion: uint32(sum.OnCurrentVersion), RejectedClients: uint32(sum.RejectedClients),
	}
	for _, r := range sum.Rejected {
		w.Rejected = append(w.Rejected, &donav1.AppliedConfig{Service: service, Version: r.Version, RejectedReason: r.Reason})
	}
	return w
}

var errStopping = refusal.New(refusal.Unavailable, "this host is stopping: retry, or use another host")

// statusPause is the least time between two looks for one watcher of a status.
const statusPause = 250 * time.Millisecond

// WatchStatus sends the status now and whenever it changed, at most four times a
// second.
func (s *ControlPlane) WatchStatus(req *donav1.GetStatusRequest, stream donav1.ControlPlane_WatchStatusServer) error {
	if err := refusal.Check("service", limits.Service(req.Service)); err != nil {
		return err
	}
	ctx := stream.Context()
	notice := s.Store.Watch(ctx, "svc/"+req.Service+"/")
	// Windows slide and dwell is served without any notice.
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	pause := time.NewTicker(statusPause)
	defer pause.Stop()
	var last *donav1.StatusReply
	var built *service.Snapshot
	for {
		var reply *donav1.StatusReply
		var err error
		if reply, built, err = s.status(ctx, req.Service, built); err != nil {
			return err
		}
		if !proto.Equal(last, reply) {
			if err := stream.Send(reply); err != nil {
				return err
			}
			last = reply
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.Stopping:
			return errStopping
		case <-tick.C:
		case _, open := <-notice:
			if !open {
				return errStopping
			}
			select {
			case <-pause.C:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
}

// ListServices lists the services that the caller may see.
func (s *ControlPlane) ListServices(ctx context.Context, _ *donav1.ListServicesRequest) (reply *donav1.ListServicesReply, err error) {
	err = s.Store.View(ctx, func(tx store.ReadTx) error {
		services, err := s.Plane.Services(tx)
		services = slices.DeleteFunc(services, func(name string) bool { return !authz.FromContext(ctx).CanSee(name) })
		reply = &donav1.ListServicesReply{Services: services}
		return err
	})
	return reply, err
}

// withoutCookieKey returns a shallow copy, because status output ends up in logs and tickets.
func withoutCookieKey(config *donav1.ConfigSnapshot) *donav1.ConfigSnapshot {
	out := &donav1.ConfigSnapshot{}
	config.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		out.ProtoReflect().Set(field, value)
		return true
	})
	out.CookieKey = nil
	out.Preview = nil    // the status has the rollout itself
	out.RouteWatch = nil // and its warnings
	return out
}
