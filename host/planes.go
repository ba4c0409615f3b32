package host

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/apply"
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/delivery"
	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/notify"
	"github.com/dodona-project/dodona/host/plugins/adapter"
	"github.com/dodona-project/dodona/host/plugins/evaluation"
	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/members"
	"github.com/dodona-project/dodona/host/pool/supply"
	"github.com/dodona-project/dodona/host/release/callerhealth"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/release/summary"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/denials"
	"github.com/dodona-project/dodona/host/service/failover"
	"github.com/dodona-project/dodona/host/service/people"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/snapshot"
	"github.com/dodona-project/dodona/host/snapshot/watchers"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/wiring/auditjobs"
	"github.com/dodona-project/dodona/host/wiring/loop"
	"github.com/dodona-project/dodona/host/wiring/servicejobs"
	"github.com/dodona-project/dodona/plugins/analysis"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// planes holds what Run needs to start and stop the service and egress planes. Their other
// components are reachable only through the loops and the API.
type planes struct {
	sessions   *session.Registry
	feeds      *snapshot.Feeds
	pool       *pool.Pool
	strategies *adapter.Strategies
	recovery   rollout.Recovery
	loops      []loop.Loop
}

// wire creates both planes and their API. It requires the results of loadState, and does
// not access the store.
func (h *Host) wire() error {
	c, st := h.config, h.store
	p := &planes{strategies: adapter.NewStrategies(h.plugins.Host)}
	analysisCaller := adapter.NewAnalyses(h.plugins.Host, h.identity.Issuer())
	probes, analyzers := adapter.NewProbes(h.plugins.Host), analysis.New(analysisCaller)

	kept := h.rules.Store()      // for whatever reads or changes a rule
	actions := audit.Guard(kept) // for writes that carry an audit entry
	plane := service.New(actions, st.Audit, st.HostID)
	auditJobs, err := auditjobs.New(auditjobs.Options{
		Config: c, Store: st, Signer: h.signer, Services: plane.Services, PeerCredentials: h.identity.PeerCredentials(),
		Alarms: &h.alarms, Logger: h.log, Registerer: h.metrics,
	})
	if err != nil {
		return err
	}
	plans := service.NewPlanner(plane, p.strategies, h.log.Named("planner"))

	// The supplier and the check broker depend on the pool, and it on them, so it gets
	// holders that are filled in afterwards.
	var supplier struct{ *supply.Supplier }
	var checks struct{ *healthcheck.Broker }
	p.pool = pool.New(pool.Options{
		Store: actions, Audit: st.Audit, HostID: st.HostID, Secrets: &supplier, Sources: &supplier, Compiler: p.strategies,
		Strategy: p.strategies.Validate, Probe: probes.ValidateIfInstalled, Checks: &checks, CheckInterval: c.CheckInterval, CheckTimeout: c.CheckTimeout,
		MaxCounters: c.ControlPlane.MaxRuntimeCounters, Logger: h.log.Named("pool"), Registerer: h.metrics,
	})
	p.pool.Totals().HideNames = !c.PoolStoreNames
	if supplier.Supplier, err = h.newSupplier(p.pool); err != nil {
		return err
	}
	direct, dryRun := h.directChecks(probes)
	plane.Failover.Checker = direct
	follower := failover.NewFollower(plane.Failover, h.log.Named("failover"))
	checks.Broker = healthcheck.New(healthcheck.Options{
		Store: st.Store, Planes: map[string]healthcheck.Plane{service.CheckPlane: plane, pool.CheckPlane: p.pool},
		Rules: healthcheck.DefaultRules(c.CheckInterval, c.CheckTimeout), Window: c.ControlPlane.MaxCheckClaim, Forwarder: direct.Forwarder,
		Logger: h.log.Named("checks"), Registerer: h.metrics,
	})
	checker := healthcheck.NewChecker(checks.Broker, probes, healthcheck.InsidePrefix+st.HostID)

	p.sessions, err = session.New(session.Options{
		Store: store.Prioritized(st.Store, store.Critical), Plane: plane, PlaneName: "service", Host: st.HostID, Shared: st.Shared,
		Heartbeat: c.Heartbeat, Restart: c.RestartGrace, Logger: h.log.Named("session"), Registerer: h.metrics,
	})
	if err != nil {
		return err
	}
	p.feeds, err = snapshot.New(snapshot.Options{
		Store: kept, Source: plane.Source(), OnRewind: h.alarmRewind, Lost: h.lost, Grace: c.RestartGrace, Overtake: st.Cluster.Overtake,
		OnLost: func(service string) error { return plane.Renew(context.Background(), service) },
		Logger: h.log.Named("snapshot"), Registerer: h.metrics,
	})
	if err != nil {
		return err
	}
	notifier := notify.New(notify.Options{
		Config: h.receivers, Store: st.Store, Cluster: st.Cluster, HostID: st.HostID,
		Alarms: &h.alarms, Active: h.activeAlarms, Logger: h.log.Named("notify"), Registerer: h.metrics,
	})
	plane.Flags.Observer = notifier
	roster := watchers.New(st.Store, plane, st.Cluster)
	var deployments *delivery.Controller
	rollouts := rollout.New(rollout.Options{
		Store: actions, Service: apply.RolloutPlane{Plane: plane}, Audit: st.Audit, Analyzer: rollout.OverPlugins(analyzers, analyzers.OwnVerdict), HostID: st.HostID,
		Heartbeat: c.Heartbeat, Logger: h.log, Registerer: h.metrics, Changed: notifier.RolloutChanged, LastRestore: st.Cluster.LastRestore,
		Ended: func(tx store.Tx, service string, end rollout.End) error {
			return deployments.RolloutEnded(tx, service, end)
		},
		CheckIdle: func(tx store.ReadTx, service string) error { return deployments.CheckIdle(tx, service) },

		Heard:              p.sessions.Heard,
		UnconfirmedCallers: roster.Unconfirmed,
	})
	p.recovery = rollout.Recovery{Controller: rollouts}
	h.metrics.MustRegister(rollouts.ServiceMetrics(c.MetricsMaxServices))
	deployments = delivery.New(delivery.Options{
		Store: actions, Plane: plane, Audit: st.Audit, Rollouts: rollouts, HostID: st.HostID, Logger: h.log, Registerer: h.metrics,
	})
	tempDir := filepath.Join(c.DataDir, "report-downloads")
	_ = os.RemoveAll(tempDir) // a killed host leaves its files
	control := &api.ControlPlane{
		Store: kept, Audit: st.Audit, Plane: plane, Sessions: p.sessions, Feeds: p.feeds, Rollouts: rollouts, Delivery: deployments,
		Reports:  service.NewReports(plane, rollouts, time.Now, h.metrics),
		Attester: &audit.Attester{Store: actions, Log: st.Audit, Signer: h.signer, Archive: auditJobs.Archive},
		Checks:   checks.Broker, Strategy: p.strategies.ValidateForService, Probe: probes.Validate, Wall: time.Now, Stopping: h.stopping,
		Redact: h.plugins.RedactPolicy, RedactConfig: h.plugins.Redact, ConfiguredServer: h.plugins.ConfiguredServer,
		KeptRules: h.rules.Kept,
		Watchers:  roster,
		TempDir:   tempDir,
		Presence:  callerledger.New(st.Store, st.Audit, st.Cluster),
		Alarms:    h.alarms.BySource,
		Evaluations: &evaluation.Service{
			Store: actions, Audit: st.Audit, Rollouts: rollouts, Plugins: h.plugins.Host, Analyses: analysisCaller,
			Probes: service.Probes{Plane: plane}, Checker: dryRun,
		},
	}
	tracker := callerhealth.NewTracker(st.Store, st.HostID, callerhealth.Services{
		Exists: plane.Exists,
		Serving: func(tx store.ReadTx, name string) ([]*statev1.EndpointState, error) {
			built, err := plane.Build(tx, name, nil)
			if err != nil {
				return nil, err
			}
			return callerhealth.ServingEndpoints(tx, plane, built.Config)
		},
	})
	control.Denials = denials.New(st.Store, plane, control.Presence)
	control.People = people.New(st.Store, st.Audit, h.log.Named("people"))
	control.Reports.Observe = tracker.Observe
	control.Reports.SetSummaryInterval(c.AuditSummaryInterval)
	control.RecordLosses = st.Cluster.RecordLosses
	fleet := members.NewMonitor(st.Store, &h.alarms, h.log.Named("members"))
	h.metrics.MustRegister(tracker, fleet)

	h.alarms.Poll("certificate", tracker.CertificateAlarms)
	h.alarms.PollTexts("residency", control.Denials.RegionAlarms)
	h.alarms.Poll("denied_caller", control.Denials.SharingAlarms)
	h.alarms.Poll("missing_caller", control.Presence.MissingAlarms)
	h.alarms.Poll("plugins", h.plugins.TypedAlarms)
	h.alarms.PollTexts("audit", st.Audit.Damaged)
	h.alarms.Poll(notify.IncidentSource, func() []alarm.Alarm { return releaseAlarms(rollouts) })
	h.alarms.Count(notify.IncidentSource, func() int { return summary.CountUrgent(rollouts.Incidents()) })
	notifier.Releases = rollouts
	h.alarms.Poll("snapshot", p.feeds.TypedAlarms)
	h.alarms.Poll("check", checks.TypedAlarms)
	h.alarms.Poll("failover", follower.Alarms)
	h.alarms.PollTexts("supply", supplier.Problems)
	h.alarms.PollTexts("pool", p.pool.Alarms)
	if issuer := h.identity.Issuer(); issuer != nil {
		h.alarms.PollTexts("identity", issuer.Alarms)
	}
	h.alarms.Poll("adoption", st.Cluster.Monitor.Alarms)

	p.loops = slices.Concat([]loop.Loop{
		loop.New("sessions", p.sessions.Run),
		loop.Critical("rollouts", rollouts.Run),
		loop.New("rollout series", rollouts.RunSampler),
		loop.New("notifications", notifier.Run),
		loop.Critical("deployments", deployments.Run),
		loop.New("rules", h.rules.Run),
		loop.New("sharing", control.EndShutOut),
		loop.New("planner", plans.Run),
		h.followPluginPins(&probes.Recent, control.Evaluations),
		loop.New("checks", checks.Run),
		loop.New("checker", checker.Run),
		loop.Critical("failover", follower.Run),
		loop.New("pool", p.pool.Run),
		loop.New("members", fleet.Run),
		loop.New("supply", supplier.Run),
		loop.New("reports", control.Reports.Run),
		loop.New("callers", tracker.Run),
		loop.New("watchers", roster.Run),
		loop.New("presence", control.Presence.Run),
		loop.New("denials", control.Denials.Run),
		loop.New("people", control.People.Run),
		loop.New("xds audit", func(ctx context.Context) error { return control.AuditXDSCallers(ctx, h.log.Named("xds")) }),
	}, auditJobs.Loops(), servicejobs.Loops(servicejobs.Options{
		Store: st.Store, Plane: plane, Sessions: p.sessions, Revocations: h.identity.Revocations(), TrustDomain: c.TrustDomain, Alarms: &h.alarms, Logger: h.log,
		Outages: tracker.Alarms,
	}))
	h.planes = p
	return h.openAPI(control, checks.Broker, p.pool)
}
