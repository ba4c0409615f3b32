package redis_test

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/redis"
	"github.com/dodona-project/dodona/host/store/redis/redistest"
	"github.com/dodona-project/dodona/host/store/storetest"
	"github.com/dodona-project/dodona/internal/process/loopback"
)

// Managed services such as ElastiCache remove the CONFIG command.
func TestServerWithoutConfigCommand(t *testing.T) { onBothServers(t, withoutConfigCommand) }

func withoutConfigCommand(t *testing.T, product string) {
	for appendOnly, want := range map[string]string{"yes": "cannot be verified", "no": "appendonly is no"} {
		t.Run("appendonly="+appendOnly, func(t *testing.T) {
			server := redistest.StartProgram(t, product+"-server", "rename-command", `CONFIG ""`, "appendonly", appendOnly, "appendfsync", "always")
			s := open(t, options(t, url(server), newCluster()))
			if err := s.Update(t.Context(), store.Hard, func(tx store.Tx) error {
				return tx.Put("key", []byte("value"))
			}); err != nil {
				t.Fatal(err)
			}
			if info := s.Info(); info.State != "ready" || !strings.Contains(info.Durability, want) {
				t.Errorf("state %q, durability %q; want ready and %q", info.State, info.Durability, want)
			}
		})
	}
}

func onBothServers(t *testing.T, test func(t *testing.T, product string)) {
	for _, product := range []string{"redis", "valkey"} {
		t.Run(product, func(t *testing.T) { test(t, product) })
	}
}

func startSafe(t *testing.T, product string, settings ...string) *redistest.Server {
	t.Helper()
	return redistest.StartProgram(t, product+"-server", slices.Concat(redistest.Safe, settings)...)
}

func startReplica(t *testing.T, product string, master *redistest.Server) *redistest.Server {
	t.Helper()
	replica := startSafe(t, product, "replicaof", "127.0.0.1 "+master.Port())
	(&redistest.Group{}).AwaitReplicas(t, master, 1)
	return replica
}

// awaitInfo opens a store and waits until its state or durability contains want.
func awaitInfo(t *testing.T, o redis.Options, want string) {
	t.Helper()
	o.Probe = 20 * time.Millisecond
	s, err := redis.Open(t.Context(), o)
	must(t, err)
	defer s.Close()
	t.Log(s.Info())
	redistest.Await(t, want, func() bool { return strings.Contains(state(s)+s.Info().Durability, want) })
}

func TestServerIsDurableDuringABackup(t *testing.T) {
	if _, err := exec.LookPath("redis-cli"); err != nil {
		t.Skip("missing tool: redis-cli")
	}
	onBothServers(t, func(t *testing.T, product string) {
		server := startSafe(t, product, "repl-diskless-sync-delay", "600") // keeps the backup waiting
		backup := exec.CommandContext(t.Context(), "redis-cli", "-h", "127.0.0.1", "-p", server.Port(), "--rdb", filepath.Join(t.TempDir(), "dump.rdb"))
		must(t, backup.Start())
		t.Cleanup(func() { _ = backup.Wait() })
		redistest.Await(t, "the backup has attached", func() bool {
			return strings.Contains(fmt.Sprint(server.Do("INFO", "replication")), "connected_slaves:1")
		})
		if got := open(t, options(t, url(server), newCluster())).Info().Durability; got != "durable" {
			t.Errorf("durability is %q", got)
		}
	})
}

func TestSuiteOnValkey(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	server := startSafe(t, "valkey")
	storetest.Run(t, func(t testing.TB) store.Store { return open(t, options(t, url(server), newCluster())) })
}

func TestFailoverBehindOneAddress(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	onBothServers(t, func(t *testing.T, product string) {
		master := startSafe(t, product)
		replica := startReplica(t, product, master)
		awaitInfo(t, options(t, url(master), newCluster()), "not durable: store.redis.replicas is 0")
		o := options(t, url(master), newCluster())
		o.Replicas, o.Probe = 1, 20*time.Millisecond
		s := open(t, o)
		if d := s.Info().Durability; d != "durable" {
			t.Errorf("waiting for the only replica: %s", d)
		}
		must(t, put(s, store.Hard, "flag", "confirmed"))
		replica.Do("REPLICAOF", "NO", "ONE")
		must(t, put(s, store.Soft, "lease", "lost in the failover"))
		master.Kill()
		replica.Do("CONFIG", "SET", "port", master.Port())
		startReplica(t, product, master)
		redistest.Await(t, "durable writes on the promoted replica", func() bool {
			if isForeign(s) {
				t.Fatal(state(s))
			}
			return put(s, store.Hard, "later", "v") == nil
		})
		if v, err := get(s, "flag"); err != nil || v != "confirmed" {
			t.Errorf("after the failover: %q, %v", v, err)
		}
	})
}

func TestClientCertificate(t *testing.T) {
	onBothServers(t, func(t *testing.T, product string) {
		dir, later := t.TempDir(), time.Now().Add(time.Hour)
		ca := newAuthority(t, dir, "ca")
		cert, key := ca.issue(t, dir, "server", later)
		addr, err := loopback.Free()
		must(t, err)
		_, port, _ := net.SplitHostPort(addr)
		startSafe(t, product, "tls-port", port, "tls-cert-file", cert, "tls-key-file", key, "tls-ca-cert-file", ca.file)
		o := options(t, "rediss://"+addr, newCluster())
		o.Target.CAFile, o.Probe = ca.file, 20*time.Millisecond
		awaitInfo(t, o, "store.redis.cert_file")

		o.Target.CertFile, o.Target.KeyFile = ca.issue(t, dir, "client", time.Now().Add(-time.Hour))
		s, err := redis.Open(t.Context(), o)
		must(t, err)
		defer s.Close()
		if state(s) == "ready" {
			t.Fatal("connected with an expired certificate")
		}
		ca.issue(t, dir, "client", later)
		redistest.Await(t, "the rotated certificate is used", func() bool { return put(s, store.Hard, "k", "v") == nil })

		for keyFile, want := range map[string]string{"": "key_file: is required", key: "does not match", dir: "not a regular file"} {
			o.Target.KeyFile = keyFile
			if err := o.Target.Check(); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("key file %q: %v, want %q", keyFile, err, want)
			}
		}
	})
}

func TestSentinelUserAndIPv6(t *testing.T) {
	l, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		t.Skipf("needs IPv6 loopback: %v", err)
	}
	must(t, l.Close())
	onBothServers(t, func(t *testing.T, product string) {
		redistest.Require(t, product+"-server", product+"-sentinel")
		master := startSafe(t, product, "bind", "127.0.0.1 ::1")
		startReplica(t, product, master)
		removed, err := loopback.Free()
		must(t, err)
		sentinel := redistest.StartProgram(t, product+"-sentinel",
			"sentinel", "monitor main ::1 "+master.Port()+" 2", "sentinel", "known-replica main "+strings.Replace(removed, ":", " ", 1),
			"user", "default off", "user", "dona on >secret +sentinel|master")
		o := options(t, "redis+sentinel://"+sentinel.Addr+"/main", newCluster())
		o.Target.SentinelPasswordFile = filepath.Join(t.TempDir(), "password")
		must(t, os.WriteFile(o.Target.SentinelPasswordFile, []byte("secret\n"), 0o440))
		awaitInfo(t, o, "check store.redis.sentinel_user and store.redis.sentinel_password_file")
		o.Target.SentinelUser, o.Replicas = "dona", 1
		awaitInfo(t, o, "1 of them disconnected: if removed for good, run SENTINEL RESET main")
		must(t, put(open(t, o), store.Soft, "k", "v"))
	})
}

func TestForeignStoreReportsItsDurability(t *testing.T) {
	server := startSafe(t, "redis")
	o := options(t, url(server), newCluster())
	must(t, open(t, o).Close())
	server.Do("FLUSHALL")
	s, err := redis.Open(t.Context(), o)
	must(t, err)
	defer s.Close()
	if info := s.Info(); !isForeign(s) || info.Durability != "durable" {
		t.Errorf("%+v, want foreign and durable", info)
	}
}

func TestMaxmemory(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	onBothServers(t, func(t *testing.T, product string) {
		server := startSafe(t, product, "maxmemory", "8mb")
		startReplica(t, product, server)
		o := options(t, url(server), newCluster())
		o.Replicas, o.Probe = 1, 20*time.Millisecond
		s := open(t, o)
		var last uint64
		add := func(s store.Store, p store.Priority) error {
			return s.Update(store.WithPriority(t.Context(), p), store.Hard, func(tx store.Tx) (err error) {
				last, err = tx.Append("log", make([]byte, 60<<10))
				return err
			})
		}
		for _, p := range []store.Priority{store.Bulk, store.Normal} {
			var err error
			for n := 0; err == nil && n < 200; n++ {
				err = add(s, p)
			}
			if !errors.Is(err, store.ErrFull) {
				t.Fatalf("filling at priority %d: %v", p, err)
			}
		}
		for range 15 {
			must(t, add(s, store.Critical))
		}
		must(t, put(s, store.Soft, "lease", "v"))
		redistest.Await(t, "the full store is reported", func() bool { return strings.Contains(state(s), "raise its maxmemory") })

		o.Dir = dataDir(t)
		late, err := redis.Open(t.Context(), o)
		must(t, err)
		defer late.Close()
		must(t, add(late, store.Critical))
		must(t, late.Update(store.WithPriority(t.Context(), store.Critical), store.Hard, func(tx store.Tx) error { return tx.Trim("log", last-1) }))
		redistest.Await(t, "reports are accepted again", func() bool { return add(s, store.Bulk) == nil })
		if got := fmt.Sprint(state(s), " ", s.Info().Usage.Capacity); got != "ready 8388608" {
			t.Errorf("state and capacity after trimming: %s", got)
		}
	})
}

// Managed services default to volatile-lru.
func TestVolatilePoliciesEvictNothing(t *testing.T) {
	for _, policy := range []string{"volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"} {
		server := startSafe(t, "redis", "maxmemory-policy", policy)
		s := open(t, options(t, url(server), newCluster()))
		must(t, s.Update(t.Context(), store.Hard, func(tx store.Tx) error {
			_, err := tx.Append("log", []byte("entry"))
			return errors.Join(err, tx.Put("k", []byte("v")), tx.IndexPut("index", "member", 1))
		}))
		keys := server.Do("DBSIZE")
		server.Do("SET", "cached", "value", "EX", 3600)
		server.Do("CONFIG", "SET", "maxmemory", "1")
		redistest.Await(t, "the expiring key is evicted", func() bool { return server.Do("EXISTS", "cached") == int64(0) })
		if left := server.Do("DBSIZE"); left != keys {
			t.Errorf("%s left %v of %v keys", policy, left, keys)
		}
	}
}
