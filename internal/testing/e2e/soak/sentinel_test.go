//go:build linux

package soak

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/dodona-project/dodona/host/store/redis/redistest"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

const (
	masterDownAfter = 3 * time.Second

	// failoverTime is how long Sentinels leave a replaced master in that role.
	failoverTime = 10 * time.Second

	// unreplicatedAfter is how long hosts may wait for silent replicas before they write without them.
	unreplicatedAfter = 10 * time.Second

	// While the master is cut off from the other Redis nodes, the hosts reach only it, or all nodes.
	hostsWithMaster = "hosts reach only the master"
	hostsWithBoth   = "hosts reach every node"
)

var failovers = []string{"planned-failover", "kill-master", "cut-off-master"}

// startSentinels starts a master, two replicas and three Sentinels, and keeps their logs with the others.
func (d *deployment) startSentinels(system *systest.System) (storeURL func(host string) string) {
	partitions := func(f fault) bool { return f.action == "cut-off-master" }
	if slices.ContainsFunc(d.scenario.faults, partitions) { // the relays are costly
		d.network = redistest.StartNetwork(d.t, 2, masterDownAfter, redistest.Safe...)
		d.sentinels = d.network.Group
		storeURL = d.network.Join
	} else {
		d.sentinels = redistest.StartGroup(d.t, 2, masterDownAfter, redistest.Safe...)
		storeURL = func(string) string { return d.sentinels.URL() }
	}
	for _, server := range d.sentinels.Servers {
		// Redis's default. A failover lasts until the replicas have synchronized.
		server.Do("CONFIG", "SET", "repl-diskless-sync-delay", "5")
	}
	d.t.Cleanup(func() {
		for kind, nodes := range map[string][]*redistest.Server{"redis": d.sentinels.Servers, "sentinel": d.sentinels.Sentinels} {
			for i, node := range nodes {
				system.Write(fmt.Sprintf("logs/%s-%d.log", kind, i), d.nodeLog(node))
			}
		}
	})
	return storeURL
}

func (d *deployment) nodeLog(node *redistest.Server) string {
	text, err := os.ReadFile(filepath.Join(node.Dir, "log"))
	if err != nil {
		d.t.Errorf("the harness could not read the log of a Redis node: %v", err)
	}
	return string(text)
}

// failOver asks the first listed Sentinel for a failover, as before maintenance. A Sentinel
// rejects that until it has a current view of the replicas.
func (i injection) failOver() error {
	client := i.sentinels.Sentinels[0].Client()
	defer func() { _ = client.Close() }()
	for start := time.Now(); ; time.Sleep(500 * time.Millisecond) {
		err := client.Do(i.t.Context(), "SENTINEL", "FAILOVER", i.sentinels.Name).Err()
		if err == nil {
			i.wait()
			return nil
		}
		if time.Since(start) > systest.Patience {
			return err
		}
	}
}

func (i injection) killMaster() error {
	master := i.sentinels.Master(i.t)
	master.Kill()
	i.wait()
	master.Restart()
	return nil
}

func (i injection) cutOffMaster() error {
	master := i.sentinels.Master(i.t).Name()
	if i.detail == hostsWithMaster {
		i.network.Split(append([]string{master}, hostNames...)...)
	} else {
		i.network.Cut(func(from, to string) bool {
			betweenNodes := !slices.Contains(hostNames, from) && !slices.Contains(hostNames, to)
			return betweenNodes && (from == master || to == master)
		})
	}
	defer i.network.Heal()
	i.wait()
	return nil
}

// sentinelsSettled checks that all Sentinels name the same healthy master, and start no failover.
func (d *deployment) sentinelsSettled() error {
	if d.sentinels == nil {
		return nil
	}
	ports := map[string]bool{}
	for _, sentinel := range d.sentinels.Sentinels {
		client := sentinel.Client()
		query := redis.NewMapStringStringCmd(d.t.Context(), "SENTINEL", "MASTER", d.sentinels.Name)
		if err := errors.Join(client.Process(d.t.Context(), query), client.Close()); err != nil {
			return err
		}
		if flags := query.Val()["flags"]; flags != "master" {
			return fmt.Errorf("a Sentinel reports the master as %s", flags)
		}
		ports[query.Val()["port"]] = true
	}
	if len(ports) > 1 {
		return errors.New("the Sentinels name different masters")
	}
	return nil
}

// readSentinelLogs records whether a master really was unreachable. A starved machine can cause
// that without a fault, and a short fault does not.
func (d *deployment) readSentinelLogs() {
	if d.sentinels == nil {
		return
	}
	failed := slices.ContainsFunc(d.sentinels.Sentinels, func(sentinel *redistest.Server) bool {
		return strings.Contains(d.nodeLog(sentinel), "+odown master")
	})
	defer d.history.lock()()
	d.history.masterFailed = failed
}

// watchAlarms records when a host reports that the store has lost data.
func (d *deployment) watchAlarms(ctx context.Context) {
	for backoff.Sleep(ctx, time.Second) == nil {
		for _, h := range d.Hosts {
			status, err := d.hostStatus(h)
			if err != nil {
				continue
			}
			for _, alarm := range status.GetAlarms() {
				if strings.Contains(alarm, "lost data") {
					d.history.sawLossAlarm(alarm)
				}
			}
		}
	}
}

func (h *history) sawLossAlarm(text string) {
	defer h.lock()()
	if h.lossAlarm == 0 {
		h.note("alarm: %s", text)
	}
	h.lossAlarm = h.now()
}
