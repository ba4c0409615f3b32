package cluster

import (
	"context"
	"fmt"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
)

const (
	silentAlarmAfter = 15 * time.Second
	silentAlarmUntil = time.Hour // the host may have been replaced
	silentAlarmKey   = "cluster/silent/"
)

// silence tracks the alarms about peers without a heartbeat.
type silence struct {
	first, latest time.Time // of this host's current run of successful heartbeats
	peers         map[string]*statev1.HostRecord
}

// alarmSilentPeers runs after each successful heartbeat. A host that stops gracefully
// removes its record, and so raises no alarm.
func (n *Node) alarmSilentPeers(ctx context.Context) {
	s := &n.silence
	if time.Since(s.latest) > memberGone {
		s.first = time.Now()
	}
	s.latest = time.Now()
	var now time.Time
	peers := map[string]*statev1.HostRecord{}
	if err := n.store.View(ctx, func(tx store.ReadTx) error {
		clear(peers)
		now = tx.Now()
		ago := func(d time.Duration) uint64 { return uint64(max(now.Add(-d).UnixMilli(), 0)) }
		entries, err := tx.Scan(memberIndex, ago(silentAlarmUntil), ago(silentAlarmAfter), 0)
		for _, e := range entries {
			m := new(statev1.HostRecord)
			if version, err := store.Load(tx, memberKey(e.Member), m); err != nil {
				return err
			} else if version != 0 && m.Id != n.o.HostID {
				peers[m.Id] = m
			}
		}
		return err
	}); err != nil {
		return // the store reports its own state
	}
	for id := range s.peers {
		if peers[id] == nil {
			n.o.Alarms.Clear(silentAlarmKey + id)
		}
	}
	s.peers = peers
	if s.latest.Sub(s.first) < silentAlarmAfter {
		return // after a store outage, peers need time to reconnect too
	}
	for id, m := range peers {
		silent := now.Sub(time.UnixMilli(m.SeenMs))
		n.o.Alarms.RaiseFor(silentAlarmKey+id, fmt.Sprintf("host %s at %s has sent no heartbeat for %s; check that it is running and can reach the store",
			id, m.Grpc, silent.Round(time.Second)), silentAlarmUntil-silent)
	}
}
