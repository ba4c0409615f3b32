package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/plugins"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Plugins is what operators need of the plugins; *plugins.Host is one.
type Plugins interface {
	List() []*donav1.PluginStatus
	Status(kind plugins.Kind, name string) (*donav1.PluginStatus, error)
	Reload(ctx context.Context, kind plugins.Kind, name string) error
	Reset(kind plugins.Kind, name string) error
	Tail(ctx context.Context, id plugins.ID, last int, follow bool, each func(plugins.LogLine) error) error
}

const (
	maxTail     = 1000 // lines
	defaultTail = 100
	namesShown  = 20 // of plugins, in an error

	pinListTimeout = 3 * time.Second

	reloadRequested = "plugin.reload_request"
	reloadFailed    = "plugin.reload_failure"
	operatorRequest = "asked for by an operator"
)

// pluginKinds are those that a request may name, whether this host has one or
// not. A file that does not say what it is has the last one.
var pluginKinds = []string{string(plugins.KindStrategy), string(plugins.KindProbe), string(plugins.KindAnalysis), string(plugins.KindUnknown)}

// ListPlugins shows every plugin the host knows.
func (s *HostAdmin) ListPlugins(ctx context.Context, _ *donav1.ListPluginsRequest) (*donav1.ListPluginsReply, error) {
	reply := &donav1.ListPluginsReply{Plugins: s.Plugins.List()}
	s.offerActions(ctx, reply.Plugins)
	if cluster, ok := s.Plugins.(interface {
		OtherHosts(context.Context) []*donav1.PluginStatus
	}); ok {
		reply.OtherHosts = cluster.OtherHosts(ctx)
	}
	if s.Pins != nil {
		ctx, cancel := context.WithTimeout(ctx, pinListTimeout)
		defer cancel()
		if pins, _, err := s.Pins.List(ctx); err == nil { // this host's plugins are listed without a store too
			reply.ClusterPlugins = pins
		}
	}
	return reply, nil
}

// offerActions sets what the caller can do with this host's plugins.
func (s *HostAdmin) offerActions(ctx context.Context, list []*donav1.PluginStatus) {
	canReload := s.acceptsActions() && callerMay(ctx, donav1.HostAdmin_ReloadPlugin_FullMethodName)
	canReadLogs := callerMay(ctx, donav1.HostAdmin_TailPluginLogs_FullMethodName)
	for _, p := range list {
		p.CanReload, p.CanReadLogs = canReload && p.State != string(plugins.StateStopped), canReadLogs
	}
}

// ReloadPlugin replaces a plugin's process with one that has passed its startup checks. The
// request is audited first, and then the outcome. A caller that goes away does not end the reload.
func (s *HostAdmin) ReloadPlugin(ctx context.Context, req *donav1.PluginRequest) (*donav1.PluginStatus, error) {
	id, err := s.ask(ctx, reloadRequested, req)
	var stopped bool // it is pinned, but does not run here, and the new settings may restore its key
	if refusal.Is(err, refusal.NotFound) {
		stopped, _ = s.Pins.Pinned(ctx, req.Kind, req.Name)
	}
	if stopped {
		err = s.auditPlugin(ctx, reloadRequested, id, nil, operatorRequest)
	}
	if err != nil {
		return nil, err
	}
	var others []*donav1.PluginMember
	var othersErr error
	var reloading sync.WaitGroup
	if req.AllMembers && s.Pins != nil {
		reloading.Go(func() { others, othersErr = s.Pins.ReloadOthers(ctx, id) })
	}
	own := &donav1.PluginMember{Member: "host/" + s.HostID, State: donav1.PluginMember_STATE_OK}
	began := time.Now()
	err = s.Plugins.Reload(ctx, id.Kind, id.Name)
	if stopped && errors.Is(err, plugins.ErrUnknown) {
		err = s.awaitPinned(ctx, id)
	}
	if err != nil {
		s.auditFailedReload(ctx, id, began)
		err = s.pluginRefused(ctx, id, err)
		own.State, own.Detail = donav1.PluginMember_STATE_FAILED, err.Error()
	} else {
		own.Detail = s.Pins.Untrusted(ctx)
	}
	reloading.Wait()
	noStatus := len(others) == 0 || stopped
	if noStatus && err != nil || othersErr != nil {
		return nil, cmp.Or(err, othersErr)
	}
	status, err := s.pluginStatus(ctx, id)
	if err == nil && (len(others) > 0 || own.Detail != "") {
		own.Version, status.Members = status.Version, append(others, own)
		slices.SortFunc(status.Members, func(a, b *donav1.PluginMember) int { return cmp.Compare(a.Member, b.Member) })
	}
	return status, err
}

// auditFailedReload quotes only the plugin's own error. One in the settings may contain a secret,
// and viewers read the audit log. If the caller has left, the reload continues, and nothing is written.
func (s *HostAdmin) auditFailedReload(ctx context.Context, id plugins.ID, began time.Time) {
	if ctx.Err() != nil {
		return
	}
	status, _ := s.Plugins.Status(id.Kind, id.Name) // nil if it has been removed
	reason := "see the host's log"
	if status.GetLastErrorUnix() >= began.Unix() {
		reason = status.GetLastError()
	}
	_ = s.auditPlugin(ctx, reloadFailed, id, status, reason) // the caller needs the reload's error more
}

// pinnedWait is how long a reload waits until this host has installed a pinned plugin again.
const pinnedWait = 30 * time.Second

func (s *HostAdmin) awaitPinned(ctx context.Context, id plugins.ID) error {
	if _, untrusted := s.Pins.Pinned(ctx, string(id.Kind), id.Name); untrusted != "" {
		return errors.New(untrusted)
	}
	ctx, cancel := context.WithTimeout(ctx, pinnedWait)
	defer cancel()
	for backoff.Sleep(ctx, 200*time.Millisecond) == nil {
		if _, err := s.Plugins.Status(id.Kind, id.Name); err == nil {
			return nil
		}
	}
	return fmt.Errorf("%s is pinned, but this host has not installed it; see dona plugin list", id)
}

// ResetPlugin brings a plugin back that waits, is quarantined or was rejected,
// and forgets how often it ended. It does not wait for the start.
func (s *HostAdmin) ResetPlugin(ctx context.Context, req *donav1.PluginRequest) (*donav1.PluginStatus, error) {
	id, err := s.ask(ctx, "plugin.reset", req)
	if err != nil {
		return nil, err
	}
	if err := s.Plugins.Reset(id.Kind, id.Name); err != nil {
		return nil, s.pluginRefused(ctx, id, err)
	}
	return s.pluginStatus(ctx, id)
}

// TailPluginLogs sends the last lines of a plugin's log and, when asked to
// follow, those that come. A client that reads too slowly loses lines and is told
// how many in a line of the host's own.
func (s *HostAdmin) TailPluginLogs(req *donav1.TailPluginLogsRequest, stream donav1.HostAdmin_TailPluginLogsServer) error {
	id, err := s.known(req.Kind, req.Name)
	if err != nil {
		return err
	}
	if req.Last > maxTail {
		return refusal.Field("last", "must be between 0 (default %[2]d) and %[3]d, got %[1]d", req.Last, defaultTail, maxTail)
	}
	last := int(req.Last)
	if last == 0 {
		last = defaultTail
	}
	ctx, cancel := context.WithCancelCause(stream.Context())
	defer cancel(nil)
	go func() {
		select {
		case <-s.Stopping:
			cancel(errStopping)
		case <-ctx.Done():
		}
	}()
	// A plugin may say nothing for long: who follows learns at once that it does.
	if err := stream.SendHeader(metadata.MD{}); err != nil {
		return err
	}
	var broken error // the stream's own
	err = s.Plugins.Tail(ctx, id, last, req.Follow, func(l plugins.LogLine) error {
		out := &donav1.PluginLogLine{UnixMs: l.Time.UnixMilli(), Level: l.Level, Text: l.Text, Generation: l.Generation}
		if l.Missed > 0 {
			gap := &donav1.PluginLogLine{UnixMs: out.UnixMs, Level: "warn", Generation: l.Generation,
				Text: fmt.Sprintf("%d lines dropped because the reader was too slow", l.Missed)}
			if broken = stream.Send(gap); broken != nil {
				return broken
			}
		}
		broken = stream.Send(out)
		return broken
	})
	if err == nil || broken != nil {
		return broken
	}
	return s.pluginRefused(ctx, id, err)
}

// ask checks what an operator wants done with a plugin and puts it into the audit
// log: nothing is done that is not there.
func (s *HostAdmin) ask(ctx context.Context, kind string, req *donav1.PluginRequest) (plugins.ID, error) {
	id, err := s.known(req.Kind, req.Name)
	if err != nil {
		return id, err
	}
	is, err := s.pluginStatus(ctx, id)
	if err != nil {
		return id, err
	}
	return id, s.auditPlugin(ctx, kind, id, is, operatorRequest)
}

// auditPlugin records an operator's request or its failure. is may be nil.
func (s *HostAdmin) auditPlugin(ctx context.Context, kind string, id plugins.ID, is *donav1.PluginStatus, reason string) error {
	entry := audit.Entry{Kind: kind, Actor: actor(ctx), Detail: map[string]string{
		"plugin_kind": string(id.Kind), "name": id.Name, "version": is.GetVersion(), "digest": is.GetDigest(),
		"generation": strconv.FormatUint(is.GetGeneration(), 10), "reason": reason,
	}}
	return s.Actions.Update(ctx, store.Hard, func(tx store.Tx) error { return s.Audit.Append(tx, audit.HostChain, entry) })
}

// known checks that kind and name are those of a plugin.
func (s *HostAdmin) known(kind, name string) (plugins.ID, error) {
	id := plugins.ID{Kind: plugins.Kind(kind), Name: name}
	if !slices.Contains(pluginKinds, kind) {
		return id, refusal.Field("kind", "must be one of %[2]s, got %[1]s", limits.QuoteOrEmpty(kind), strings.Join(pluginKinds, ", "))
	}
	if err := refusal.Check("name", limits.Name(name)); err != nil {
		return id, err
	}
	if _, err := s.Plugins.Status(id.Kind, id.Name); err != nil {
		return id, s.noPlugin(id)
	}
	return id, nil
}

// noPlugin says which plugins of the kind there are.
func (s *HostAdmin) noPlugin(id plugins.ID) error {
	var names []string
	for _, p := range s.Plugins.List() {
		if p.GetKind() == string(id.Kind) {
			names = append(names, p.GetName())
		}
	}
	there := "none of this kind is installed"
	if more := len(names) - namesShown; more > 0 {
		names = append(names[:namesShown], fmt.Sprintf("%d more", more))
	}
	if len(names) > 0 {
		there = "available: " + strings.Join(names, ", ")
	}
	return refusal.New(refusal.NotFound, "unknown %s plugin %s; %s", id.Kind, limits.Quote(id.Name), there)
}

func (s *HostAdmin) pluginStatus(ctx context.Context, id plugins.ID) (*donav1.PluginStatus, error) {
	is, err := s.Plugins.Status(id.Kind, id.Name)
	if err != nil {
		return nil, s.pluginRefused(ctx, id, err)
	}
	return is, nil
}

// pluginRefused turns what the plugins answer into a refusal.
func (s *HostAdmin) pluginRefused(ctx context.Context, id plugins.ID, err error) error {
	select {
	case <-s.Stopping:
		return errStopping
	default:
	}
	switch {
	case errors.Is(err, plugins.ErrUnknown):
		return s.noPlugin(id)
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, plugins.ErrFollowers):
		return refusal.New(refusal.Exhausted, "the limit of %d clients following the log of %s is reached; close one, or read without following", plugins.MaxFollowers, id)
	}
	text := strings.Join(strings.Fields(err.Error()), " ") // in one line, whatever the plugin said
	if errors.Is(err, plugins.ErrAway) {
		text += fmt.Sprintf("; fix the cause, then run: dona plugin reset %s", id)
	}
	return &refusal.Error{Kind: refusal.Precondition, Reason: "plugin", Text: text}
}
