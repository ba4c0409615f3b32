package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/versionskew"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	versionPoll     = 5 * time.Second
	versionAlarmKey = "version/host/"
)

// CheckVersions rejects a cluster that has a live host outside this host's window of versions.
func (n *Node) CheckVersions(ctx context.Context) error {
	if !n.o.Shared {
		return nil
	}
	if obstacle, err := n.obstacleToJoining(ctx); obstacle == nil {
		return err
	}
	// The record of a host that was just killed still looks live.
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(memberGone + time.Second):
	}
	obstacle, err := n.obstacleToJoining(ctx)
	if obstacle == nil {
		return err
	}
	return fmt.Errorf("%w: %s", store.ErrRefused, n.describeSkew(obstacle))
}

// obstacleToJoining returns an unsupported host, or nil. That is no obstacle while a host of this
// release runs too. Then it is the one that has joined, and must not block the others' restarts.
func (n *Node) obstacleToJoining(ctx context.Context) (*statev1.HostRecord, error) {
	peers, err := n.LivePeers(ctx)
	at := slices.IndexFunc(peers, n.isUnsupported)
	hasOwnRelease := slices.ContainsFunc(peers, func(peer *statev1.HostRecord) bool {
		return versionskew.SameRelease(peer.Version, n.o.Version)
	})
	if err != nil || at < 0 || hasOwnRelease {
		return nil, err
	}
	return peers[at], nil
}

// WatchVersions raises an alarm for each unsupported host that joins later, until ctx ends.
func (n *Node) WatchVersions(ctx context.Context) error {
	tick := time.NewTicker(versionPoll)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		peers, _ := n.LivePeers(ctx) // the store reports its own state
		for _, peer := range peers {
			if n.isUnsupported(peer) {
				n.o.Alarms.RaiseFor(versionAlarmKey+peer.Id, n.describeSkew(peer), 3*versionPoll)
			}
		}
	}
}

// LivePeers is [Node.Peers] in a transaction of its own.
func (n *Node) LivePeers(ctx context.Context) (peers []*statev1.HostRecord, err error) {
	err = n.store.View(ctx, func(tx store.ReadTx) (err error) {
		peers, err = n.Peers(tx)
		return err
	})
	return peers, err
}

func (n *Node) isUnsupported(peer *statev1.HostRecord) bool {
	return versionskew.OfPeer(peer.Version, n.o.Version) != versionskew.Supported
}

func (n *Node) describeSkew(peer *statev1.HostRecord) string {
	fix := "stop that host or upgrade it; to skip a release, stop all hosts before you start the first new one"
	if versionskew.OfPeer(peer.Version, n.o.Version) == versionskew.TooNew {
		fix = "upgrade this host"
	}
	return fmt.Sprintf("host %s at %s runs version %s and this host %s, but the hosts of a cluster must be within one minor version; %s",
		peer.Id, peer.Grpc, peer.Version, n.o.Version, fix)
}
