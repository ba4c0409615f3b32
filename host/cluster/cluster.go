// Package cluster coordinates the hosts that share a store: membership, leases for jobs that
// must run on one host, ownership of the data, and the records that follow a restart, failover
// or adoption. Package hoststore joins the cluster, and the API and the background jobs use
// it.
package cluster

import (
	"crypto/rand"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Options configure a Node.
type Options struct {
	Store       store.Store
	Shared      bool // other hosts may use the store
	Audit       *audit.Log
	HostID      string
	Version     string
	TrustDomain string
	Replicas    int          // store.redis.replicas
	Alarms      *alarm.Set   // optional
	Logger      hclog.Logger // optional

	ReplicationOnly bool // store.redis.replication_only

	// Plugins lists what is installed, for the membership record. Optional; must not block.
	Plugins func() *statev1.HostPlugins
}

// A Node is this host's part in the cluster. A host with an embedded store is a
// cluster of one.
type Node struct {
	Monitor *Monitor

	o       Options
	store   store.Store
	process string  // distinguishes processes with the same host ID
	joined  int64   // store clock, ms; used only by RunMembership
	silence silence // likewise

	replicasRecorded atomic.Bool
	rewound          atomic.Bool // see NoteRewind
}

// New returns a Node. It does not access the store.
func New(o Options) *Node {
	if o.Logger == nil {
		o.Logger = hclog.NewNullLogger()
	}
	// A host must be able to start and keep its leases on a full or busy store.
	n := &Node{o: o, store: store.Prioritized(o.Store, store.Critical), process: rand.Text()}
	n.Monitor = newMonitor(n.store, o.Shared)
	return n
}
