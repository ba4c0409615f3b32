package xds

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/snapshot"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// target is one service on one stream. The stream's lock guards it.
type target struct {
	service string
	client  string // its name in the snapshot feed
	stop    context.CancelFunc
	watches []*watch
	config  *config // nil until a snapshot or a denial arrives
	version uint64  // of config, or the version that the client reconnected with
	zone    string  // the client's, in the terms of config's plan

	routed    *config   // the source of the routes that the client has
	warmUntil time.Time // while new routes are held back
}

func (t *target) deny() { t.config, t.routed = denyAll(t.service), nil }

// target finds or starts a target. held is the snapshot version that the client already
// has, so that a host that is behind catches up before it responds.
func (st *stream) target(name string, held uint64) (*target, error) {
	at := slices.IndexFunc(st.targets, func(t *target) bool { return t.service == name })
	switch {
	case at >= 0 && held <= st.targets[at].version:
		return st.targets[at], nil
	case at >= 0: // each resource type reports the version of its own last change
		st.targets[at].stop()
	case len(st.targets) == maxTargets:
		return nil, refusal.New(refusal.Exhausted, "one xDS stream can watch at most %d services", maxTargets)
	default:
		at, st.targets = len(st.targets), append(st.targets, &target{service: name})
	}
	t := st.targets[at]
	ctx, stop := context.WithCancel(st.ctx)
	client := fmt.Sprint("xds ", st.server.subscriptions.Add(1))
	t.client, t.stop, t.config, t.version = client, stop, nil, held
	if limits.Service(name) != nil {
		t.config = translate(&donav1.ConfigSnapshot{Service: name})
		return t, nil //nolint:nilerr // an error would also end the stream's other targets
	}
	go st.run(func() error {
		err := st.Authorize(ctx, name,
			func(ctx context.Context) error {
				return st.follow(ctx, t, snapshot.Watcher{Client: client, LastVersion: held, View: st.View})
			},
			func() { st.update(ctx, func() error { t.deny(); return nil }) })
		if ctx.Err() == nil {
			st.fail(err)
		}
		return nil
	})
	return t, nil
}

func (st *stream) unwatch(w *watch) {
	t := w.target
	if t.watches = slices.DeleteFunc(t.watches, func(other *watch) bool { return other == w }); len(t.watches) == 0 {
		t.stop()
		st.targets = slices.DeleteFunc(st.targets, func(other *target) bool { return other == t })
	}
}

// follow pushes the service's snapshots until ctx ends.
func (st *stream) follow(ctx context.Context, t *target, watcher snapshot.Watcher) error {
	sub, err := st.Feeds.Subscribe(t.service, watcher)
	if err != nil {
		return err
	}
	defer sub.Close()
	caller := Caller{t.service, st.Actor}
	shared, first := st.server.join(caller)
	defer st.server.leave(caller)
	if st.Presence != nil {
		leave := st.Presence.Join(st.Caller, t.service, watcher.LastVersion)
		defer func() { leave(st.endedByClient(ctx)) }()
	}
	if _, err := sub.Next(ctx); err != nil {
		return err
	}
	if st.Watchers != nil { // a client that was missing is back only once it gets a snapshot
		leave := st.Watchers.Join(t.service, st.node, "", watcher.LastVersion)
		defer func() { leave(st.endedByClient(ctx)) }()
	}
	for {
		built := sub.Newest()
		c, zone := shared.config(built.Carry.(*service.Snapshot).Config), st.zone
		if c.byRegion && st.Region != nil {
			zone = st.Region(built)
		}
		if first && c.version != 0 {
			first = false
			st.Record(ctx, caller)
		}
		st.Presence.Sending(st.Caller, t.service, c.version)
		st.update(ctx, func() error {
			t.config, t.version, t.zone = c, c.version, zone
			return nil
		})
		if _, err := sub.Next(ctx); err != nil {
			return err
		}
	}
}

// endedByClient reports whether the client has ended a target's watch, or has lost access to it.
func (st *stream) endedByClient(watch context.Context) bool {
	unsubscribed := watch.Err() != nil && st.ctx.Err() == nil
	halfClosed := errors.Is(context.Cause(st.ctx), io.EOF)
	return unsubscribed || halfClosed || st.Closed()
}

// versionInfo lists SERVICE@VERSION for each target. Clients return it when they reconnect.
func (st *stream) versionInfo() string {
	var text []byte
	for _, t := range st.targets {
		text = append(append(append(text, ' '), t.service...), '@')
		text = strconv.AppendUint(text, t.version, 10)
	}
	return strings.TrimPrefix(string(text), " ")
}

// versionOf returns 0 if the service is not listed.
func versionOf(versionInfo, service string) uint64 {
	for item := range strings.FieldsSeq(versionInfo) {
		if number, found := strings.CutPrefix(item, service+"@"); found {
			version, _ := strconv.ParseUint(number, 10, 64)
			return version
		}
	}
	return 0
}
