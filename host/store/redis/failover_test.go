package redis_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/redis"
	"github.com/dodona-project/dodona/host/store/redis/redistest"
	"github.com/dodona-project/dodona/host/store/replication"
)

// killSwitch writes a key as the host writes a rollback or a kill switch.
func killSwitch(s store.Store, key string) error {
	return replication.Update(replication.Urgent(context.Background()), s, func(tx store.Tx) error {
		return tx.Put(key, []byte("off"))
	})
}

// killSwitches writes continuously through several hosts, and records each result.
type killSwitches struct {
	stop    func()
	mu      sync.Mutex
	results map[string]error
}

func startKillSwitches(t *testing.T, hosts []*redis.Store) *killSwitches {
	k := &killSwitches{results: map[string]error{}}
	var stopped atomic.Bool
	var wg sync.WaitGroup
	k.stop = func() {
		stopped.Store(true)
		wg.Wait()
	}
	t.Cleanup(k.stop)
	for writer := range 2 * len(hosts) {
		wg.Go(func() {
			for n := 0; !stopped.Load(); n++ {
				key := fmt.Sprint("switch/", writer, "/", n)
				err := killSwitch(hosts[writer%len(hosts)], key)
				k.mu.Lock()
				k.results[key] = err
				k.mu.Unlock()
				time.Sleep(25 * time.Millisecond)
			}
		})
	}
	return k
}

// check requires that acknowledged writes are in s, and rejected ones are not.
func (k *killSwitches) check(t *testing.T, s store.Store) {
	t.Helper()
	k.stop()
	var keys []string
	for key := range k.results {
		keys = append(keys, key)
	}
	var records []store.Record
	redistest.Await(t, "a read", func() bool {
		return s.View(t.Context(), func(tx store.ReadTx) (err error) {
			records, err = tx.GetMany(keys...)
			return err
		}) == nil
	})
	acknowledged, lost := 0, 0
	for i, key := range keys {
		switch err := k.results[key]; {
		case err == nil:
			acknowledged++
			if !records[i].Exists() {
				lost++
			}
		case !errors.Is(err, store.ErrUnknown) && records[i].Exists():
			t.Errorf("%s was applied, although it failed with: %v", key, err)
		}
	}
	if lost > 0 || acknowledged == 0 {
		t.Errorf("%d of %d acknowledged writes are lost", lost, acknowledged)
	}
}

func TestPlannedFailoverLosesNoKillSwitch(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	for _, tt := range []struct {
		replicas, leader int
		onlyLeader       bool // the hosts list no other Sentinel
		minimalACL       bool
	}{
		{replicas: 2, leader: 0, minimalACL: true},
		{replicas: 2, leader: 1},
		{replicas: 1, leader: 2, minimalACL: true},
		{replicas: 0, leader: 0, minimalACL: true},
		{replicas: 0, leader: 2},
		{replicas: 0, leader: 1, minimalACL: true, onlyLeader: true},
	} {
		t.Run(fmt.Sprintf("%+v", tt), func(t *testing.T) {
			t.Parallel()
			g := redistest.StartGroup(t, 2, time.Minute, redistest.Safe...)
			leader, address := g.Sentinels[tt.leader], g.URL()
			if tt.onlyLeader {
				address = "redis+sentinel://" + leader.Addr + "/" + g.Name + "/0"
			}
			o := options(t, address, newCluster())
			o.Replicas, o.CallTimeout = tt.replicas, 2*time.Second
			if tt.minimalACL {
				o.Target.SentinelUser, o.Target.SentinelPasswordFile = "dona", filepath.Join(t.TempDir(), "password")
				must(t, os.WriteFile(o.Target.SentinelPasswordFile, []byte("secret"), 0o600))
				for _, sentinel := range g.Sentinels {
					sentinel.Do("ACL", "SETUSER", "dona", "on", ">secret", "-@all", "+sentinel|master")
				}
			}
			hosts := []*redis.Store{open(t, o)}
			o.Dir = dataDir(t)
			hosts = append(hosts, open(t, o))
			writes := startKillSwitches(t, hosts)
			writeThroughEach := func() {
				for _, s := range hosts {
					redistest.Await(t, "a durable write", func() bool {
						if isForeign(s) && !strings.Contains(state(s), "revalidating") {
							t.Fatalf("the store is %s", state(s))
						}
						return put(s, store.Hard, "k", "v") == nil
					})
				}
			}
			writeThroughEach()

			admin := leader.Client()
			defer func() { must(t, admin.Close()) }()
			redistest.Await(t, "the failover starts", func() bool {
				return admin.Do(t.Context(), "SENTINEL", "FAILOVER", g.Name).Err() == nil
			})
			old := g.Servers[0].Client()
			defer func() { must(t, old.Close()) }()
			redistest.Await(t, "the old master is a replica", func() bool {
				time.Sleep(100 * time.Millisecond)
				return strings.Contains(old.Info(t.Context(), "replication").Val(), "role:slave")
			})
			writeThroughEach()

			writes.check(t, hosts[0])
			for _, s := range hosts {
				if alarms := s.Alarms(); len(alarms) > 0 {
					t.Errorf("alarms: %q", alarms)
				}
			}
		})
	}
}

// killOncePersisted kills a replica that has its data on disk. After a full synchronization,
// that is only once it has rewritten its append-only file.
func killOncePersisted(t *testing.T, replica *redistest.Server) {
	t.Helper()
	redistest.Await(t, "the replica has its append-only file", func() bool {
		info := fmt.Sprint(replica.Do("INFO", "persistence"))
		return strings.Contains(info, "aof_rewrite_in_progress:0") && strings.Contains(info, "aof_rewrite_scheduled:0")
	})
	replica.Do("PING") // its previous event loop iteration has flushed the file
	replica.Kill()
}

func TestLostKillSwitchRaisesAnAlarm(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	for _, tt := range []struct{ replicated, hostRestarts bool }{{}, {hostRestarts: true}, {replicated: true}} {
		t.Run(fmt.Sprintf("%+v", tt), func(t *testing.T) {
			t.Parallel()
			master := redistest.Start(t, redistest.Safe...)
			replica := startReplica(t, "redis", master)
			o := options(t, url(master), newCluster())
			o.Replicas, o.CallTimeout = 1, 3*time.Second
			s := open(t, o)
			redistest.Await(t, "a durable write", func() bool { return put(s, store.Hard, "k", "v") == nil })
			killOncePersisted(t, replica)
			redistest.Await(t, "the replica is missing", func() bool { return strings.HasPrefix(state(s), replication.State) })
			must(t, killSwitch(s, "switch"))
			if tt.replicated {
				replica.Restart()
				redistest.Await(t, "a durable write", func() bool { return put(s, store.Hard, "k", "w") == nil })
				killOncePersisted(t, replica)
				redistest.Await(t, "the replica is missing", func() bool { return strings.HasPrefix(state(s), replication.State) })
			}
			// Neither of these matters if it is lost.
			must(t, put(s, store.Soft, "lease", "v"))
			must(t, replication.Update(replication.Urgent(t.Context()), s, func(store.Tx) error { return nil }))
			if tt.hostRestarts {
				must(t, s.Close())
			}

			// The replica's data takes over the master's address.
			master.Kill()
			master.Set("dir", replica.Dir)
			master.Restart()
			if tt.hostRestarts {
				var err error
				s, err = redis.Open(t.Context(), o)
				must(t, err)
				defer func() { must(t, s.Close()) }()
			}
			var value string
			redistest.Await(t, "a read from the new master", func() bool {
				var err error
				value, err = get(s, "switch")
				return err == nil
			})
			alarm := strings.Contains(strings.Join(s.Alarms(), "\n"), "the store may have lost data")
			if kept := value == "off"; kept != tt.replicated || alarm == kept {
				t.Errorf("the switch is %q, and the alarms are %q", value, s.Alarms())
			}
		})
	}
}
