// Package pluginadmin administers a host's plugins: it applies and reloads their settings,
// audits their events and compares them between hosts. Package host creates the Manager,
// and the API's plugin RPCs call it. Package plugins supervises the processes.
package pluginadmin

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/builtin"
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/plugins/usage"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/wiring/hoststore"
	"github.com/dodona-project/dodona/internal/text/secretfile"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/external"
	"github.com/dodona-project/dodona/plugins/restrict"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// Options configure a Manager.
type Options struct {
	Config     *config.Config
	Version    string // of the host
	Alarms     *alarm.Set
	Logger     hclog.Logger
	Registerer prometheus.Registerer

	Managed  *external.Dir        // the cluster's plugins; optional
	OnReload func(*config.Config) // called after new settings took effect; optional
}

// A Manager is the plugin supervisor together with the host's settings for it. It
// implements api.Plugins, and is safe for concurrent use after SetStore and SetConfigLoader.
type Manager struct {
	*plugins.Host

	o         Options
	store     *hoststore.Handle
	dir       *external.Dir // nil without any plugin directory
	localDir  string        // empty without a directory of this machine
	installed atomic.Pointer[statev1.HostPlugins]

	reloading sync.Mutex
	reloaded  atomic.Pointer[config.Config]  // nil before the first reload
	load      func() (*config.Config, error) // nil: only secret files are read again

	// Guarded by reloading.
	secrets     *secretfile.Watcher
	rotationErr error // why the current values of the secret files are not in effect
}

// New validates the plugin settings and creates the supervisor. It starts no plugin.
func New(o Options) (*Manager, error) {
	m, c := &Manager{o: o, secrets: new(secretfile.Watcher)}, o.Config
	settings, err := m.settings(c, m.secrets)
	if err != nil {
		return nil, err
	}
	hidden, err := hiddenPaths(c)
	if err != nil {
		return nil, err
	}
	if !c.Dev && restrict.LandlockVersion() == 0 {
		o.Logger.Info("Landlock is unavailable, so plugins and scripts can read the host's keys and data")
	}
	supervisor := plugins.Options{
		Logger: o.Logger.Named("plugins"), HostVersion: o.Version, Builtins: builtin.All(), Registerer: o.Registerer,
		Backoff: plugins.Backoff{Min: c.PluginBackoff.Min, Max: c.PluginBackoff.Max},
		Plugins: settings, Attached: map[plugins.ID]string{}, RunDir: c.PluginRunDir, OnEvent: m.auditEvent,
		InUse: m.inUse, StateFile: filepath.Join(c.DataDir, "plugins.accepted"), IdleTimeout: c.PluginIdleTimeout,
		Hidden: hidden,
	}
	for text, socket := range c.Attach {
		kind, name, _ := strings.Cut(text, "/")
		supervisor.Attached[plugins.ID{Kind: plugins.Kind(kind), Name: name}] = socket
	}
	undo, err := m.openDirectory(externalIDs(supervisor))
	if m.dir != nil {
		supervisor.Catalog = m.dir
	}
	if err == nil {
		m.Host, err = plugins.New(supervisor)
	}
	if err != nil {
		undo()
		return nil, err
	}
	if c.Dev && m.localDir != "" {
		o.Logger.Info("copy a plugin into the plugin directory to run it", "plugin_dir", m.dir.Path())
	}
	return m, nil
}

// SetStore must be called before Start. The store is not an option because the host
// validates the plugin settings before it creates a store.
func (m *Manager) SetStore(st *hoststore.Handle) { m.store = st }

func (m *Manager) inUse(ctx context.Context, id plugins.ID) ([]plugins.Instance, error) {
	return usage.Find(ctx, m.store.Store, id)
}

// externalIDs lists the configured plugins that must exist as files: those that are not
// built in, and those that override a built-in.
func externalIDs(o plugins.Options) (ids []plugins.ID) {
	for id, p := range o.Plugins {
		builtin := slices.ContainsFunc(o.Builtins, func(b *plugin.Plugin) bool { return builtinID(b) == id })
		if !builtin || p.OverrideBuiltin {
			ids = append(ids, id)
		}
	}
	return ids
}

// auditEvent appends a plugin event to the host's audit chain.
func (m *Manager) auditEvent(e plugins.Event) {
	entry := audit.Entry{Kind: string(e.Kind), Actor: "host:" + m.store.HostID, Detail: map[string]string{
		"plugin_kind": string(e.Plugin.Kind), "name": e.Plugin.Name, "version": e.Version, "digest": e.Digest,
		"generation": strconv.FormatUint(e.Generation, 10), "reason": e.Reason, "exit": e.Exit, "stderr_sha256": e.StderrSHA256,
	}}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	err := m.store.Store.Update(ctx, store.Hard, func(tx store.Tx) error { return m.store.Audit.Append(tx, audit.HostChain, entry) })
	if err != nil && !errors.Is(err, store.ErrClosed) {
		m.o.Logger.Error("cannot audit a plugin event", "event", string(e.Kind), "plugin", e.Plugin.String(), "error", err)
	}
}

// NotReady describes each required plugin that is not ready, including the default strategy.
func (m *Manager) NotReady() (reasons []string) {
	missing, id := m.Missing(), plugins.ID{Kind: plugins.KindStrategy, Name: service.DefaultStrategy}
	if !m.Ready(id.Kind, id.Name) && !slices.Contains(missing, id) {
		missing = append(missing, id)
	}
	for _, id := range missing {
		reasons = append(reasons, "plugin "+id.String()+" is not ready")
	}
	return reasons
}

// RedactPolicy returns a policy for display, without the secrets in its plugin configurations.
func (m *Manager) RedactPolicy(p *donav1.ServicePolicy) *donav1.ServicePolicy {
	if p.GetProbeConfig() == nil && p.GetStrategyConfig() == nil {
		return p
	}
	p = proto.CloneOf(p)
	p.ProbeConfig = m.Redact(plugins.ID{Kind: plugins.KindProbe, Name: p.Probe}, p.ProbeConfig)
	p.StrategyConfig = m.Redact(plugins.ID{Kind: plugins.KindStrategy, Name: cmp.Or(p.Strategy, service.DefaultStrategy)}, p.StrategyConfig)
	return p
}
