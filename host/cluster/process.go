package cluster

import (
	"errors"
	"time"

	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Self returns this host's ID, and an ID that changes at each of its starts.
func (n *Node) Self() (host, process string) { return n.o.HostID, n.process }

// Running reports whether another host process has sent a heartbeat recently. If it has not,
// lastSeen is the latest time at which it may have served, or zero if that is unknown.
func (n *Node) Running(tx store.ReadTx, host, process string) (running bool, lastSeen time.Time, err error) {
	var member statev1.HostRecord
	version, err := store.Load(tx, memberKey(host), &member)
	if errors.Is(err, store.ErrDamaged) {
		return false, time.Time{}, nil
	}
	if err != nil || version == 0 {
		return false, time.Time{}, err
	}
	if member.Process != process { // the host has restarted
		return false, time.UnixMilli(member.StartedMs), nil
	}
	lastSeen = time.UnixMilli(member.SeenMs)
	return tx.Now().Sub(lastSeen) <= memberGone, lastSeen, nil
}
