// Command replica-lag is an example probe plugin. A PostgreSQL server is healthy if it is a primary,
// or a replica that is not too far behind. Set PGUSER, PGPASSWORD and PGDATABASE in the plugin's
// env. The user requires the role pg_monitor.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// The age of the last replayed transaction also grows while the primary is idle, so it counts only
// if the replica has more to replay, or has lost its primary.
const lagQuery = `
SELECT pg_has_role('pg_read_all_stats', 'USAGE'), CASE
  WHEN NOT pg_is_in_recovery() THEN 0
  WHEN (SELECT status FROM pg_stat_wal_receiver) = 'streaming'
    AND pg_last_wal_replay_lsn() >= pg_last_wal_receive_lsn() THEN 0
  ELSE extract(epoch FROM now() - coalesce(pg_last_xact_replay_timestamp(), pg_postmaster_start_time()))
END::float8`

const invalidPassword = "28P01" // SQLSTATE

type config struct {
	MaxSeconds float64 `json:"max_seconds,omitempty" jsonschema:"exclusiveMinimum=0,description=the greatest healthy lag; 30 by default"`
}

type replicaLag struct{}

func main() { plugin.Serve(plugin.ProbeOf("replica-lag", "0.1.0", replicaLag{})) }

func (replicaLag) Configure(context.Context, config) error { return nil }

func (replicaLag) Check(ctx context.Context, req *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
	// An error that is returned is not the endpoint's fault, and counts as INCONCLUSIVE.
	if host, _, _ := net.SplitHostPort(req.GetEndpointAddress()); host == "" {
		return nil, errors.New("the request has no endpoint with a host and port")
	}
	settings, err := pgx.ParseConfig((&url.URL{Scheme: "postgres", Host: req.GetEndpointAddress()}).String())
	if err != nil {
		return nil, err
	}
	conn, err := pgx.ConnectConfig(ctx, settings)
	if rejected, ok := errors.AsType[*pgconn.PgError](err); ok && rejected.Code == invalidPassword {
		return nil, err // an outdated secret must not eject every server
	}
	if err != nil {
		return plugin.CheckError(ctx, err), nil
	}
	defer func() { _ = conn.Close(ctx) }()

	var canMonitor bool
	var lag float64
	if err := conn.QueryRow(ctx, lagQuery).Scan(&canMonitor, &lag); err != nil {
		return plugin.CheckError(ctx, err), nil
	}
	if !canMonitor {
		return nil, errors.New("the user cannot read the replication status; grant it pg_monitor")
	}
	reply := &pluginv1.CheckReply{Result: controlplanev1.HealthObservation_RESULT_SUCCESS, Detail: fmt.Sprintf("%.1f s behind", lag)}
	c, _ := plugin.Config[config](ctx)
	if lag > cmp.Or(c.MaxSeconds, 30) {
		reply.Result = controlplanev1.HealthObservation_RESULT_FAILURE
		reply.ErrorClass = controlplanev1.ErrorClass_ERROR_CLASS_TARGET_STATUS
	}
	return reply, nil
}
