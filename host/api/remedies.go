package api

import (
	"context"
	"errors"
	"slices"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/pool/members"
	"github.com/dodona-project/dodona/host/store"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var remedyMethods = map[donav1.Alert_Remedy]string{
	donav1.Alert_REMEDY_FORGET_MEMBERS: controlplanev1.Members_ForgetMembers_FullMethodName,
	donav1.Alert_REMEDY_FORGET_CALLERS: donav1.Callers_ForgetCallers_FullMethodName,
	donav1.Alert_REMEDY_RELOAD_PLUGIN:  donav1.HostAdmin_ReloadPlugin_FullMethodName,
	donav1.Alert_REMEDY_ADOPT_STORE:    donav1.HostAdmin_AdoptStore_FullMethodName,
	donav1.Alert_REMEDY_RELEASE_STORE:  donav1.HostAdmin_ReleaseStore_FullMethodName,
}

// callerMay reports whether the caller's role permits a method.
func callerMay(ctx context.Context, method string) bool {
	return Policy[method].allows(authz.FromContext(ctx))
}

// acceptsActions reports whether the host can audit an operator's action now. It cannot while it waits
// for its store, or while that is unavailable, full or short of replicas.
func (s *HostAdmin) acceptsActions() bool {
	info := s.Store.Info()
	return s.Sessions != nil && info.State == "ready" && info.Usage.Space != store.SpaceFull
}

// remedies decides which of the alarms' remedies one caller is offered.
type remedies struct {
	store    store.Store
	storeErr error // why the store cannot be read now
	writable bool  // see HostAdmin.acceptsActions
}

// offers reports whether the caller may use a remedy, and the host can accept it now.
func (r remedies) offers(ctx context.Context, remedy donav1.Alert_Remedy) bool {
	switch {
	case !callerMay(ctx, remedyMethods[remedy]):
		return false
	case remedy == donav1.Alert_REMEDY_ADOPT_STORE:
		return !authz.FromContext(ctx).Token // a foreign store cannot verify an admin's token
	}
	return r.storeErr == nil && r.writable
}

// apply returns the alarms with only the remedies that the caller is offered.
func (r remedies) apply(ctx context.Context, alarms []alarm.Alarm) []alarm.Alarm {
	alarms = r.withoutForgotten(ctx, slices.Clone(alarms))
	if errors.Is(r.storeErr, store.ErrForeign) {
		alarms = slices.Insert(alarms, 0, foreignStoreAlarm())
	}
	for i, a := range alarms {
		if a.Remedy != nil && !r.offers(ctx, a.Remedy.Kind) {
			alarms[i].Remedy = nil
		}
	}
	return alarms
}

// withoutForgotten omits the members that have returned or were forgotten, through any host, since
// this host's last poll.
func (r remedies) withoutForgotten(ctx context.Context, alarms []alarm.Alarm) []alarm.Alarm {
	aboutMember := func(a alarm.Alarm) bool {
		return a.Remedy != nil && a.Remedy.Kind == donav1.Alert_REMEDY_FORGET_MEMBERS
	}
	if r.storeErr != nil || !slices.ContainsFunc(alarms, aboutMember) {
		return alarms
	}
	list, err := members.Registry{Store: r.store}.List(ctx)
	if err != nil {
		return alarms
	}
	missing := map[string]bool{}
	for _, m := range list {
		missing[m.Id] = missing[m.Id] || m.State == controlplanev1.Member_STATE_MISSING
	}
	return slices.DeleteFunc(alarms, func(a alarm.Alarm) bool { return aboutMember(a) && !missing[a.ID] })
}

func foreignStoreAlarm() alarm.Alarm {
	const text = "the store is empty, outdated or not this host's, so the host serves no configuration; " +
		"check the store setting and recover the data if you can; " +
		"to accept the loss, use an admin's certificate to run dona store adopt --reason 'data loss accepted'"
	return alarm.Alarm{Source: "store", Text: text, Remedy: &alarm.Remedy{Kind: donav1.Alert_REMEDY_ADOPT_STORE}}
}
