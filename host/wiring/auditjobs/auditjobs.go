// Package auditjobs maintains a host's audit log: it manages the attestation key and runs
// archiving, verification and summaries in the background. Package host calls it at
// startup and when an operator replaces the key.
package auditjobs

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/wiring/hoststore"
	"github.com/dodona-project/dodona/host/wiring/loop"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const peerReadTimeout = 5 * time.Second

// Options configure the Jobs.
type Options struct {
	Config     *config.Config
	Store      *hoststore.Handle
	Signer     *audit.Signer                           // from OpenSigner
	Services   func(tx store.ReadTx) ([]string, error) // lists the audit chains besides the host's
	Alarms     *alarm.Set
	Logger     hclog.Logger
	Registerer prometheus.Registerer

	// PeerCredentials are for reading archive files from other hosts. They may accept any
	// server of the trust domain, because each file is verified against its hash in the store.
	PeerCredentials credentials.TransportCredentials
}

// Jobs maintain one host's audit log.
type Jobs struct {
	Archive *audit.Retention

	o     Options
	scrub *audit.Scrub
}

// New does not access the store.
func New(o Options) (j *Jobs, err error) {
	j = &Jobs{o: o}
	c, st, log := o.Config, o.Store, o.Logger.Named("audit")
	j.Archive = audit.NewRetention(audit.RetainOptions{
		Store: st.Store, Log: st.Audit, Dir: c.DataDir, HostID: st.HostID, Peers: j.archivePeers, Logger: log,
		Keep: c.AuditKeep, MaxEntries: c.AuditMaxEntries, MaxBytes: c.AuditMaxBytes, ExpireAfter: c.AuditExpireAfter,
		Alarm: func(task string, err error) {
			if err == nil {
				o.Alarms.Clear("archive/" + task)
			} else {
				o.Alarms.Raise("archive/"+task, fmt.Sprintf("cannot %s audit entries: %v", task, err))
			}
		},
	})
	every := 10 * time.Minute
	if st.Shared {
		every = time.Hour // each host reads the whole log over the network
	}
	j.scrub, err = audit.NewScrub(audit.ScrubOptions{
		Every: every, Store: st.Store, Log: st.Audit, Chains: o.Services, Logger: log, Registerer: o.Registerer,
	})
	return j, err
}

// Loops returns the jobs. Retention and the totals run on one host at a time, the others on every host.
func (j *Jobs) Loops() []loop.Loop {
	st := j.o.Store
	return []loop.Loop{
		loop.New("attestation key", func(ctx context.Context) error { return recordSigner(ctx, st.Store, j.o.Signer) }),
		loop.New("audit summaries", func(ctx context.Context) error {
			return st.Audit.RunSummaries(ctx, st.Store, cmp.Or(j.o.Config.AuditSummaryInterval, time.Minute), j.o.Logger.Named("audit"))
		}),
		loop.New("scrub", j.scrub.Run),
		loop.New("retention", func(ctx context.Context) error {
			return st.Cluster.RunLeased(ctx, "audit-retention", func(ctx context.Context, _ cluster.Lease) error { return j.Archive.Run(ctx) })
		}),
		loop.New("daily totals", j.runTotals),
		loop.New("archive sync", j.Archive.RunSync),
	}
}

// runTotals has a lease of its own, because a host without totals may hold that of the retention.
func (j *Jobs) runTotals(ctx context.Context) error {
	totals := j.Archive.Totals()
	if !totals.Await(ctx) {
		return nil
	}
	return j.o.Store.Cluster.RunLeased(ctx, "audit-totals", func(ctx context.Context, _ cluster.Lease) error { return totals.Run(ctx) })
}

func (j *Jobs) archivePeers(ctx context.Context) (peers []audit.Peer, err error) {
	hosts, err := j.o.Store.Peers(ctx)
	if err != nil {
		return nil, err
	}
	for _, other := range hosts {
		peers = append(peers, audit.Peer{ID: other.Id, Address: other.Grpc, Read: func(ctx context.Context, chain, name string) ([]byte, error) {
			return j.readPeerFile(ctx, other.Grpc, chain, name)
		}})
	}
	return peers, nil
}

func (j *Jobs) readPeerFile(ctx context.Context, address, chain, name string) ([]byte, error) {
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(j.o.PeerCredentials), grpc.WithNoProxy())
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithTimeout(ctx, peerReadTimeout)
	defer cancel()
	return api.FetchAuditFile(ctx, donav1.NewHostAdminClient(conn), chain, name)
}
