package api

import (
	"context"
	"errors"
	"fmt"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/identity/access"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/notify"
	"github.com/dodona-project/dodona/host/plugins/pins"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
)

// HostAdmin serves dona.v1.HostAdmin: the host itself. Its fields are set once,
// before the server starts.
type HostAdmin struct {
	donav1.UnimplementedHostAdminServer

	HostID   string
	Version  string
	Store    store.Store
	Actions  store.Store // the same, guarded: what acts writes here
	Audit    *audit.Log
	Sessions *session.Registry // nil while the host waits for its store
	Plugins  Plugins
	Alarms   func() []alarm.Alarm // what people should know of, besides frozen removals
	Stopping <-chan struct{}      // closed when streams have to end

	Operate    StoreOperations
	Identities *identity.Issuer // nil: this host issues none, or waits for its store
	Archive    *audit.Retention // nil while the host waits for its store
	Pins       *pins.Service    // likewise

	tokens *access.Tokens // set by NewEdge
}

// GetHost shows what this host is and how it is. It answers while the store does not.
func (s *HostAdmin) GetHost(ctx context.Context, _ *donav1.GetHostRequest) (*donav1.HostStatus, error) {
	info := s.Store.Info()
	h := &donav1.HostStatus{
		HostId: s.HostID, Version: s.Version, Store: info.Backend, Durability: info.Durability, StoreState: info.State,
		StoreUsedBytes: uint64(info.Usage.Used), StoreCapacityBytes: uint64(info.Usage.Capacity), StoreFormat: info.Format,
	}
	if s.Operate.FormatDue != nil {
		h.FormatUpgradeUnix = max(s.Operate.FormatDue().Unix(), 0)
	}
	frozen, err := s.fromStore(ctx, h)
	if err != nil && !away(err) {
		return nil, err
	}
	offered := remedies{store: s.Store, storeErr: err, writable: s.acceptsActions()}
	for _, a := range append(offered.apply(ctx, s.Alarms()), frozen...) {
		addAlarm(h, a)
	}
	return h, nil
}

// fromStore adds what only the store knows, and returns the alarms of frozen removals.
func (s *HostAdmin) fromStore(ctx context.Context, h *donav1.HostStatus) (alarms []alarm.Alarm, err error) {
	if s.Operate.Others != nil {
		if h.OtherHosts, err = s.Operate.Others(ctx); err != nil {
			return nil, err
		}
	}
	if s.Identities != nil {
		a, err := s.Identities.Status(ctx)
		if err != nil {
			return nil, err
		}
		h.Ca = caStatus(a)
	}
	if s.Sessions == nil {
		return nil, s.Store.View(ctx, func(store.ReadTx) error { return nil })
	}
	frozen, err := s.Sessions.Alarms(ctx)
	for _, a := range frozen {
		service := a.Scope
		if a.Scope == session.WholePlane {
			a.Scope, service = "all services", ""
		}
		if a.Reason == session.FreezePaused {
			a.Reason = "a host or its store paused"
		}
		text := fmt.Sprintf("endpoint removals for %s are frozen until %s: %s, %d endpoints retained",
			a.Scope, a.Until.UTC().Format("15:04:05"), a.Reason, a.Held)
		alarms = append(alarms, alarm.Alarm{Source: "session", Service: service, Text: text})
	}
	return alarms, err
}

// addAlarm keeps the two lists of a status in step.
func addAlarm(h *donav1.HostStatus, a alarm.Alarm) {
	alert := &donav1.Alert{Kind: donav1.Alert_KIND_OTHER, Text: a.Text, Service: a.Service, Source: a.Source}
	if a.Source == notify.IncidentSource && a.Service != "" {
		alert.Kind = donav1.Alert_KIND_RELEASE
	}
	if a.Remedy != nil {
		alert.Remedy, alert.Targets = a.Remedy.Kind, a.Remedy.Targets
	}
	h.Alarms = append(h.Alarms, a.Text)
	h.TypedAlarms = append(h.TypedAlarms, alert)
}

// away reports whether an error says that the store cannot be used now, which its
// state says, too.
func away(err error) bool {
	return errors.Is(err, store.ErrUnavailable) || errors.Is(err, store.ErrForeign) || errors.Is(err, store.ErrRefused) || errors.Is(err, store.ErrClosed)
}
