// Package pins keeps the cluster's plugin pins in the store, and coordinates trials and
// reloads on its members. The API calls it for operators and checkers, and the host's own
// external.Member calls it directly. Artifacts are not in the store: each host keeps them on
// disk and copies missing ones from the others.
package pins

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/plugins/usage"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/external"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	wantedPrefix = "plugin/wanted/" // what members watch
	tasksKey     = wantedPrefix + "tasks"
	pinIndex     = "plugin/pins"
	reportPrefix = "plugin/report/"
	reportIndex  = "plugin/reports" // by the time of the last report

	syncWait = 10 * time.Second
	idleWait = time.Minute // of a host, while nothing is pinned
)

func pinKey(name string) string { return wantedPrefix + "pin/" + name }

// A Service is one host's access to the pins. Set the fields before use.
type Service struct {
	Store  store.Store
	Audit  *audit.Log
	HostID string
	Dir    *external.ClusterDir // nil if this host trusts no key
	// Hosts returns the other hosts that have sent a heartbeat within the given time.
	Hosts func(tx store.ReadTx, within time.Duration) ([]*statev1.HostRecord, error)
	// PeerCredentials may accept any server, because artifacts are verified by digest.
	PeerCredentials credentials.TransportCredentials

	alarms   atomic.Pointer[[]string]
	lastPeer atomic.Pointer[string] // ID of the host that last had an artifact
}

func (s *Service) self() string { return hostPrefix + s.HostID }

// Load returns the readable pins, including removals, and describes the unreadable ones.
func Load(tx store.ReadTx) (pins []*donav1.PluginPin, problems []string, err error) {
	entries, err := tx.Scan(pinIndex, 0, 0, 0)
	if err == nil {
		err = store.Fetch(tx, entries, pinKey)
	}
	for i := 0; err == nil && i < len(entries); i++ {
		var pin *donav1.PluginPin
		if pin, err = loadPin(tx, entries[i].Member); pin != nil {
			pins = append(pins, pin)
		} else {
			problems = append(problems, "the pin of cluster plugin "+entries[i].Member+" is missing or corrupt; install the plugin again")
		}
	}
	return pins, problems, err
}

// loadPin returns nil for a record that is missing or corrupt.
func loadPin(tx store.ReadTx, name string) (*donav1.PluginPin, error) {
	pin := new(donav1.PluginPin)
	if err := corruption.LoadOrEmpty(tx, pinKey(name), pin); err != nil || pin.Name != name || pin.Removed == (pin.Current != nil) {
		return nil, err
	}
	return pin, nil
}

func loadTasks(tx store.ReadTx) ([]*donav1.PluginTask, error) {
	var record statev1.PluginTasks
	err := corruption.LoadOrEmpty(tx, tasksKey, &record)
	return slices.DeleteFunc(record.Tasks, func(t *donav1.PluginTask) bool { return t.ExpiresMs < tx.Now().UnixMilli() }), err
}

// SyncMember saves a member's report and returns the pins and tasks that apply to it. It waits
// for a change while they match etag. A nil report unregisters the member.
func (s *Service) SyncMember(ctx context.Context, member string, report *donav1.PluginReport, etag string) (*donav1.SyncPluginsReply, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	changed := s.Store.Watch(ctx, wantedPrefix)
	if err := s.saveReport(ctx, member, report); err != nil {
		return nil, err
	}
	var timeout <-chan time.Time
	for {
		wanted, err := s.wanted(ctx, member)
		if err != nil || wanted.Etag != etag || report == nil {
			return wanted, err
		}
		if timeout == nil && member == s.self() && len(wanted.Pins)+len(report.Plugins) == 0 {
			timeout = time.After(idleWait)
		} else if timeout == nil {
			timeout = time.After(syncWait)
		}
		select {
		case <-timeout:
			return wanted, nil
		case _, open := <-changed:
			if !open {
				return nil, errors.Join(ctx.Err(), store.ErrClosed)
			}
		}
	}
}

func (s *Service) wanted(ctx context.Context, member string) (*donav1.SyncPluginsReply, error) {
	w := new(donav1.SyncPluginsReply)
	err := s.Store.View(ctx, func(tx store.ReadTx) (err error) {
		if w.Pins, _, err = Load(tx); err == nil {
			w.Tasks, err = loadTasks(tx)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	w.Pins = slices.DeleteFunc(w.Pins, func(p *donav1.PluginPin) bool { return !runs(member, p.Kind) })
	w.Tasks = slices.DeleteFunc(w.Tasks, func(t *donav1.PluginTask) bool { return !runs(member, t.Kind) || t.SkipMember == member })
	encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(w)
	w.Etag = fmt.Sprintf("%x", sha256.Sum256(encoded))
	return w, err
}

// Sync implements external.Cluster for this host, and refreshes the alarms.
func (s *Service) Sync(ctx context.Context, report *donav1.PluginReport, etag string) (*donav1.SyncPluginsReply, error) {
	wanted, err := s.SyncMember(ctx, s.self(), report, etag)
	if err == nil {
		s.refreshAlarms(ctx)
	}
	return wanted, err
}

// Configs implements external.Cluster.
func (s *Service) Configs(ctx context.Context, id plugins.ID) ([]plugins.Instance, error) {
	return usage.Find(ctx, s.Store, id)
}
