package host

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/notify"
	"github.com/dodona-project/dodona/host/pool/rest"
	"github.com/dodona-project/dodona/host/snapshot"
	"github.com/dodona-project/dodona/host/wiring/hostidentity"
	"github.com/dodona-project/dodona/host/wiring/hoststore"
	"github.com/dodona-project/dodona/host/wiring/httpserver"
	"github.com/dodona-project/dodona/host/wiring/pluginadmin"
	"github.com/dodona-project/dodona/internal/process/telemetry"
)

// A Host is one control-plane server. Create it with New and call Run once.
type Host struct {
	config    *config.Config
	receivers notify.Config
	tokens    *rest.Tokens // of the extraction API; nil if it has none
	log       hclog.Logger
	metrics   *prometheus.Registry
	exporter  *telemetry.Exporter
	alarms    alarm.Set
	health    *health.Server

	store    *hoststore.Handle
	rules    *rules.Keeper
	identity *hostidentity.Manager
	plugins  *pluginadmin.Manager
	cluster  clusterPlugins
	http     *httpserver.Server

	// Set once the store is usable.
	signer *audit.Signer
	lost   func() snapshot.Gap // revisions that clients may have seen but the store has lost
	planes *planes
	grpc   *grpc.Server

	grpcListener, httpListener net.Listener

	waitReason atomic.Pointer[string] // why the host is on standby; nil if it is not
	stopping   chan struct{}          // closed when shutdown begins
	fatal      chan error             // receives if the store closes itself
	started    func()                 // see OnStarted
}

// New opens the store and creates the components; nothing is served before Run. An error
// that wraps store.ErrRefused means that the data directory is unsafe to use as it is. A
// *config.Error means that a setting is invalid.
func New(c *config.Config, log hclog.Logger) (_ *Host, err error) {
	h := &Host{
		config: c, log: log, metrics: prometheus.NewRegistry(), health: health.NewServer(),
		stopping: make(chan struct{}), fatal: make(chan error, 1), started: func() {},
	}
	h.health.SetServingStatus("", grpc_health_v1.HealthCheckResponse_NOT_SERVING)
	onError := func(undo func()) {
		if err != nil {
			undo()
		}
	}

	// Validate the settings before opening the store, so that invalid ones neither create nor migrate data.
	otlp, err := telemetry.Read(os.Getenv)
	if err != nil {
		return nil, configError("environment", err)
	}
	kept := identity.OpenRules(c.DataDir, log.Named("rules"))
	h.identity = hostidentity.New(hostidentity.Options{Config: c, Rules: kept, Alarms: &h.alarms, Logger: log, Registerer: h.metrics})
	if err := h.identity.LoadMappings(); err != nil {
		return nil, err
	}
	if c.NotificationsFile != "" {
		if h.receivers, err = notify.Load(c.NotificationsFile); err != nil {
			return nil, &config.Error{Problems: []config.Problem{{Where: "configuration", Key: "notifications.file", Text: "is invalid:\n" + err.Error()}}}
		}
	}
	if h.tokens, err = h.openExtractionTokens(); err != nil {
		return nil, err
	}
	if err := h.identity.CheckCAs(); err != nil {
		return nil, err
	}
	if err := h.identity.OpenSource(); err != nil {
		return nil, err
	}
	defer onError(h.identity.Close)
	if c.MemoryLimit > 0 {
		debug.SetMemoryLimit(c.MemoryLimit)
	}
	if err := h.openClusterPlugins(); err != nil {
		return nil, configError("cluster plugins", err)
	}
	h.plugins, err = pluginadmin.New(pluginadmin.Options{
		Config: c, Version: buildVersion, Alarms: &h.alarms, Logger: log, Registerer: h.metrics,
		Managed: h.cluster.dir.Catalog(), OnReload: h.reloadSigningKeys,
	})
	if err != nil {
		return nil, configError("plugins", err)
	}

	st, err := hoststore.Open(c, log.Named("store"), func(err error) { h.fatal <- err })
	if err != nil {
		return nil, err
	}
	defer onError(func() { _ = st.Close() })
	h.store, err = hoststore.New(hoststore.Options{Config: c, Store: st, Version: buildVersion, Plugins: h.plugins.Installed, Alarms: &h.alarms, Logger: log})
	if err != nil {
		return nil, err
	}
	h.rules = h.newKeeper(kept)
	h.identity.SetKeeper(h.rules)
	h.plugins.SetStore(h.store)
	h.alarms.PollTexts("store", h.storeAlarms)
	h.registerMetrics()
	h.http = httpserver.New(httpserver.Options{
		Config: c, MTLS: h.identity.MTLS(), Metrics: h.metrics, Logger: log,
		Store: st, Stopping: h.stopping, Waiting: h.waiting, PluginsNotReady: h.plugins.NotReady,
	})
	h.exporter, err = telemetry.Start(context.Background(), otlp, telemetry.Host{ID: h.store.HostID, Version: buildVersion}, h.metrics, log.Named("telemetry"))
	if err != nil {
		return nil, configError("environment", err)
	}
	defer onError(h.flushTelemetry)

	dataDir, _ := filepath.Abs(c.DataDir) // only for the log
	log.Info("host", "id", h.store.HostID, "version", buildVersion, "store", c.Store, "data_dir", dataDir, "durability", st.Info().Durability)
	if err := h.loadState(context.Background()); err != nil {
		if !h.isTransient(err) {
			return nil, err
		}
		h.setWaiting(err)
		return h, nil
	}
	return h, h.wire()
}

func configError(where string, err error) error {
	return &config.Error{Problems: []config.Problem{{Where: where, Text: err.Error()}}}
}

func (h *Host) registerMetrics() {
	buildInfo := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "dona_build_info", Help: "Build information in the labels. The value is always 1.",
		ConstLabels: prometheus.Labels{"version": buildVersion, "go": runtime.Version()},
	})
	buildInfo.Set(1)
	h.metrics.MustRegister(h.store.Metrics()...)
	h.metrics.MustRegister(&h.alarms, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), buildInfo)
	if metrics, ok := h.log.(prometheus.Collector); ok {
		h.metrics.MustRegister(metrics)
	}
}

// SetConfigLoader tells the host how to read its configuration again when plugins are
// reloaded. Call it before Run.
func (h *Host) SetConfigLoader(load func() (*config.Config, error)) { h.plugins.SetConfigLoader(load) }

// ReloadPlugins reads the plugin settings and their secrets again, and replaces the
// processes of plugins whose settings changed. Invalid settings change nothing. Errors
// are also logged.
func (h *Host) ReloadPlugins(ctx context.Context) error { return h.plugins.ReloadChanged(ctx) }
