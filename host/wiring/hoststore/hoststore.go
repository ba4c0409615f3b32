// Package hoststore opens the configured store and attaches a host to it: its host ID,
// audit log and cluster membership. Package host calls it at startup and in the offline
// commands, and passes the Handle to the components that use the store.
package hoststore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/fsck"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/backup"
	"github.com/dodona-project/dodona/host/store/embedded"
	"github.com/dodona-project/dodona/host/store/redis"
	"github.com/dodona-project/dodona/host/wiring/loop"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Open opens the configured store. fatal is called if the embedded store closes itself
// after a disk failure.
func Open(c *config.Config, log hclog.Logger, fatal func(error)) (store.Store, error) {
	return open(c, log, fatal, true)
}

// OpenOffline is Open for a command that runs instead of the host. It does not tie a new directory
// to the embedded store, so an operator can still choose Redis between init and the first start.
func OpenOffline(c *config.Config, log hclog.Logger, fatal func(error)) (store.Store, error) {
	return open(c, log, fatal, false)
}

func open(c *config.Config, log hclog.Logger, fatal func(error), serving bool) (store.Store, error) {
	if c.Store == "embedded" {
		_, noID := os.Lstat(filepath.Join(c.DataDir, hostIDFile))
		s, err := embedded.Open(c.DataDir, embedded.Options{Logger: log, Fatal: fatal, Recognize: true, Remember: serving, Used: noID == nil})
		if err != nil {
			return nil, err
		}
		return s, nil
	}
	s, err := redis.Open(context.Background(), redis.Options{
		Target: c.Redis, Replicas: c.RedisReplicas, Dir: c.DataDir, RequireDurable: !c.Dev, ReplicationOnly: c.ReplicationOnly, Logger: log,
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}

// Adopt accepts the contents of a foreign store that Open has returned.
func Adopt(ctx context.Context, s store.Store, actor, reason string) error {
	if shared, ok := s.(*redis.Store); ok {
		return shared.Adopt(ctx, actor, reason)
	}
	return s.(*embedded.Store).Adopt(ctx, actor, reason)
}

// Options configure a Handle.
type Options struct {
	Config  *config.Config
	Store   store.Store // from Open; the caller closes it
	Version string
	Plugins func() *statev1.HostPlugins // for the membership record; optional
	Alarms  *alarm.Set                  // optional
	Logger  hclog.Logger
}

// A Handle is one host's access to an open store. Its fields are read-only.
type Handle struct {
	Store   store.Store
	Shared  bool // other hosts may use the store
	HostID  string
	Audit   *audit.Log
	Cluster *cluster.Node

	config *config.Config
	format *cluster.FormatUpgrade // nil for the embedded store, which is raised when it opens
}

// New reads or generates the host ID. It does not access the store.
func New(o Options) (*Handle, error) {
	c := o.Config
	id, err := loadHostID(c.DataDir)
	if err != nil {
		return nil, err
	}
	h := &Handle{Store: o.Store, Shared: c.Store != "embedded", HostID: id, Audit: audit.New(c.TrustDomain), config: c}
	h.Cluster = cluster.New(cluster.Options{
		Store: h.Store, Shared: h.Shared, Audit: h.Audit, HostID: id, Version: o.Version, Plugins: o.Plugins,
		TrustDomain: c.TrustDomain, Replicas: c.RedisReplicas, ReplicationOnly: c.ReplicationOnly, Alarms: o.Alarms, Logger: o.Logger,
	})
	if s, ok := h.Store.(*redis.Store); ok {
		h.format = cluster.NewFormatUpgrade(h.Cluster, s.RaiseFormat)
	}
	return h, nil
}

// Loops returns the loops that maintain this host's records in the store. The membership
// record lists address and the CA key IDs that caKeys returns.
func (h *Handle) Loops(address string, caKeys func() []string) []loop.Loop {
	loops := []loop.Loop{
		loop.New("gap", func(ctx context.Context) error { return h.Cluster.CloseGap(ctx, h.config.RestartGrace) }),
		loop.New("members", func(ctx context.Context) error { return h.Cluster.RunMembership(ctx, address, caKeys) }),
		loop.New("adoptions", h.Cluster.RecordAdoptions),
		loop.New("alive", h.Cluster.RunAlive),
		loop.New("replicas", h.Cluster.RecordReplicas),
		loop.New("clock", h.Cluster.WatchClock),
		loop.New("store monitor", h.Cluster.Monitor.Run),
	}
	if h.Shared {
		loops = append(loops, loop.New("versions", h.Cluster.WatchVersions))
	}
	if h.format != nil {
		loops = append(loops, loop.New("format", h.format.Run))
	}
	return loops
}

// Peers returns the other hosts that have sent a heartbeat recently.
func (h *Handle) Peers(ctx context.Context) ([]*statev1.HostRecord, error) {
	return h.Cluster.LivePeers(ctx)
}

// Operations returns the operator actions that this kind of store supports.
func (h *Handle) Operations() api.StoreOperations {
	o := api.StoreOperations{
		Check:    func(ctx context.Context) (fsck.Report, error) { return fsck.Run(ctx, h.Store, h.config.TrustDomain) },
		Release:  h.Cluster.Release,
		Recorded: h.Cluster.RecordAdoption,
	}
	o.Adopt = func(ctx context.Context, actor, reason string) error {
		err := Adopt(ctx, h.Store, actor, reason)
		if errors.Is(err, store.ErrNotForeign) {
			return fmt.Errorf("%w: %w", api.ErrNothingToAdopt, err)
		}
		return err
	}
	o.BackupArchive = func(w io.Writer) error { return backup.Write(w, h.config.DataDir) }
	switch s := h.Store.(type) {
	case *embedded.Store:
		o.Backup = s.Backup
	case *redis.Store:
		o.Others, o.FormatDue = h.Cluster.Others, h.format.Due
	}
	return o
}
