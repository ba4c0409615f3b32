package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
)

const (
	memberBeat  = 2 * time.Second // between two signs of life of a host
	memberGone  = 3 * memberBeat  // a host is silent after this time without one
	memberKept  = 24 * time.Hour  // a host that went silent is shown for so long
	memberIndex = "host"
)

func memberKey(id string) string { return "host/" + id }

// RunMembership keeps this host's record among those of a shared store until ctx ends,
// and takes it away then. It returns at once when the store is not shared.
func (n *Node) RunMembership(ctx context.Context, addr string, authorities func() []string) error {
	if !n.o.Shared {
		return nil
	}
	tick := time.NewTicker(memberBeat)
	defer tick.Stop()
	for {
		if err := n.heartbeat(ctx, addr, authorities()); err != nil && ctx.Err() == nil {
			n.o.Logger.Warn("cannot update this host's membership record", "error", err)
		} else if err == nil {
			n.alarmSilentPeers(ctx)
		}
		select {
		case <-ctx.Done():
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
			defer cancel()
			_ = n.store.Update(ctx, store.Soft, func(tx store.Tx) error { // others see that it is silent, without it
				var have statev1.HostRecord
				if _, err := store.Load(tx, memberKey(n.o.HostID), &have); err != nil || have.Process != n.process {
					return err
				}
				return removeMember(tx, n.o.HostID)
			})
			return nil
		case <-tick.C:
		}
	}
}

// heartbeat writes this host's record, and removes those of hosts that went long
// ago.
func (n *Node) heartbeat(ctx context.Context, addr string, authorities []string) error {
	var installed *statev1.HostPlugins
	if n.o.Plugins != nil {
		installed = n.o.Plugins()
	}
	var twin *statev1.HostRecord
	var joined int64
	var replicas statev1.Replicas
	var told uint64 // version of replicas
	err := n.store.Update(ctx, store.Soft, func(tx store.Tx) error {
		now := tx.Now()
		twin, joined = nil, n.joined
		var err error
		if told, err = store.Load(tx, replicasKey, &replicas); err != nil {
			return err
		}
		have := new(statev1.HostRecord)
		if _, err := store.Load(tx, memberKey(n.o.HostID), have); err != nil {
			return err
		}
		if joined == 0 {
			joined = now.UnixMilli()
		} else if have.Process != "" && have.Process != n.process {
			twin = have
		}
		if err := store.Save(tx, memberKey(n.o.HostID), &statev1.HostRecord{
			Id: n.o.HostID, Version: n.o.Version, Grpc: addr, Process: n.process,
			StartedMs: joined, SeenMs: now.UnixMilli(), Authorities: authorities, Installed: installed, Format: store.Format,
			EnforcesBoundaries: true, AccountsForCallers: true, // the previous release records a gap for a host without these
		}); err != nil {
			return err
		}
		if err := tx.IndexPut(memberIndex, n.o.HostID, uint64(now.UnixMilli())); err != nil {
			return err
		}
		past, err := tx.Scan(memberIndex, 0, uint64(max(now.Add(-memberKept).UnixMilli(), 0)), 0)
		if err != nil {
			return err
		}
		for _, e := range past {
			if err := removeMember(tx, e.Member); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	n.joined = joined
	if want := n.o.Replicas; n.replicasRecorded.Load() && told != 0 && int(replicas.Count) != want {
		n.o.Alarms.Raise("cluster/replicas", fmt.Sprintf("durable writes wait for %d replicas on this host but %d on a host that started later, so only the lower number is guaranteed; set the same store.redis.replicas on all hosts", want, replicas.Count))
	} else {
		n.o.Alarms.Clear("cluster/replicas")
	}
	if twin != nil {
		n.o.Alarms.RaiseFor("cluster/duplicate", fmt.Sprintf("duplicate host ID %s: %s was started with a copy of this data directory; stop it, remove its host.id and redis-*.json, and restart it", n.o.HostID, twin.Grpc), memberGone)
	}
	return nil
}

func removeMember(tx store.Tx, id string) error {
	if err := tx.Delete(memberKey(id)); err != nil {
		return err
	}
	return tx.IndexDelete(memberIndex, id)
}

// Others lists the other hosts of a shared store, for people.
func (n *Node) Others(ctx context.Context) (lines []string, err error) {
	err = n.store.View(ctx, func(tx store.ReadTx) error {
		lines = nil
		entries, err := tx.Scan(memberIndex, 0, store.MaxScore, 0)
		if err != nil {
			return err
		}
		for _, e := range entries {
			var m statev1.HostRecord
			version, err := store.Load(tx, memberKey(e.Member), &m)
			if err != nil {
				return err
			}
			if version == 0 || m.Id == n.o.HostID {
				continue
			}
			silent := tx.Now().Sub(time.UnixMilli(m.SeenMs))
			line := fmt.Sprintf("%s at %s, version %s", m.Id, m.Grpc, m.Version)
			if silent > memberGone {
				line += fmt.Sprintf(", no heartbeat for %s", silent.Round(time.Second))
			}
			lines = append(lines, line)
		}
		return nil
	})
	slices.Sort(lines)
	return lines, err
}

// Peers returns the other hosts that have sent a heartbeat recently.
func (n *Node) Peers(tx store.ReadTx) ([]*statev1.HostRecord, error) {
	return n.PeersWithin(tx, memberGone)
}

// PeersWithin returns the other hosts that have sent a heartbeat within d.
func (n *Node) PeersWithin(tx store.ReadTx, d time.Duration) (peers []*statev1.HostRecord, err error) {
	entries, err := tx.Scan(memberIndex, uint64(max(tx.Now().Add(-d).UnixMilli(), 0)), store.MaxScore, 0)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		m := new(statev1.HostRecord)
		version, err := store.Load(tx, memberKey(e.Member), m)
		if err != nil {
			return nil, err
		}
		if version != 0 && m.Id != n.o.HostID {
			peers = append(peers, m)
		}
	}
	return peers, nil
}
