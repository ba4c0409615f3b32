package host

import (
	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/internal/memusage"
	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/rest"
)

// apiOptions configure the API of a host on standby, which serves only HostAdmin and health.
func (h *Host) apiOptions() api.Options {
	c, st := h.config.ControlPlane, h.store
	o := api.Options{
		Environment: h.config.Environment, Caps: api.Caps(h.config.Caps), Memory: memusage.Read, Health: h.health, Logger: h.log.Named("api"),
		Alarms: &h.alarms,
		Bounds: api.Bounds{
			MessageBytes: c.MaxMessageBytes, Streams: uint32(c.MaxConcurrentStreams), StreamDuration: c.MaxStreamDuration,
			KeepaliveTime: c.KeepaliveTime, KeepaliveTimeout: c.KeepaliveTimeout, KeepaliveMinTime: c.KeepaliveMinTime,
		},
		HostAdmin: &api.HostAdmin{
			HostID: st.HostID, Version: buildVersion, Store: st.Store, Actions: audit.Guard(h.rules.Store()), Audit: st.Audit,
			Plugins: h.plugins, Alarms: h.alarms.Listed, Stopping: h.stopping, Operate: st.Operations(), Identities: h.identity.Issuer(),
			Pins: h.cluster.pins,
		},
	}
	o.HostAdmin.Operate.ReviewRules = h.rules.Review
	h.identity.ConfigureAPI(&o)
	return o
}

// openAPI creates the gRPC server with all services, and mounts their HTTP routes.
func (h *Host) openAPI(control *api.ControlPlane, checks *healthcheck.Broker, egress *pool.Pool) error {
	o := h.apiOptions()
	o.HostAdmin.Sessions, o.HostAdmin.Archive = control.Sessions, control.Attester.Archive
	o.HostAdmin.Operate.Release = h.releaseStore(control)
	o.ControlPlane, o.Checkers = control, &api.CheckerControlPlane{Tasks: checks, Stopping: h.stopping}
	o.Workers, o.PoolAdmin = &api.WorkerControlPlane{Fleet: egress, Stopping: h.stopping}, &api.PoolAdmin{Pool: egress}
	o.Published, o.Monitor = egress.Environment, h.store.Cluster.Monitor
	o.OnCertificate = detectCopies(h.store.Store, h.identity.Issuer())
	o.Registerer, o.Calls = h.metrics, h.exporter.Calls
	edge, err := api.NewEdge(o)
	if err != nil {
		return err
	}
	h.grpc = edge.GRPC
	h.http.Mount(edge, control, rest.New(rest.Options{Pool: egress, Tokens: h.tokens, Admit: edge.AdmitREST, Logger: h.log.Named("rest")}))
	return nil
}
