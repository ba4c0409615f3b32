//go:build linux

package sidecar

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A tally is a database that counts the rows that it gets, one for each line.
type tally struct {
	*shell.Process
	address string
	rows    atomic.Int64
}

func (s *system) startTally(id string, mtls bool) *tally {
	db := &tally{}
	db.address = s.serveTCP(func(conn net.Conn) {
		_, _ = fmt.Fprintln(conn, id)
		for row := ""; ; db.rows.Add(1) {
			if _, err := fmt.Fscanln(conn, &row); err != nil {
				return
			}
		}
	})
	if mtls {
		db.Process, db.address = s.secure("db", "--tcp --id "+id, db.address)
	} else {
		db.Process = s.start("register", "db", "--variant v1 --tcp --id %s --address %s", id, db.address)
	}
	return db
}

// insertRows sends rows on new connections, over a few seconds, and counts those that reached no server.
func (s *system) insertRows(local string) (failed int) {
	for range 20 {
		_, conn, err := s.greeting(local)
		if err == nil {
			_, err = fmt.Fprintln(conn, "row")
		}
		if err != nil {
			failed++
		}
		time.Sleep(100 * time.Millisecond)
	}
	return failed
}

func (s *system) expectNoRows(db *tally) {
	s.Helper()
	if rows := db.rows.Load(); rows > 0 {
		s.Fatalf("the database has %d rows that it must not have", rows)
	}
}

// tryDona runs an operator's command once, and returns both of its output streams.
func (s *system) tryDona(command string) (output string, code int) {
	env := []string{"DONA_HOST=" + s.cluster.Hosts[0].GRPC, "DONA_IDENTITY=" + s.cluster.Admin}
	return s.Exec(env, s.Program("dona"), strings.Fields(command)...)
}

// awaitCurrentCaller waits until a caller has the host's snapshot of db.
func (s *system) awaitCurrentCaller() {
	s.Helper()
	systest.Until(s, "a caller has the current snapshot", func() bool {
		status, _ := donav1.NewControlPlaneClient(s.cluster.Hosts[0].Conn).GetStatus(s.Context(), &donav1.GetStatusRequest{Service: "db"})
		return status.GetWatchers().GetOnCurrentVersion() > 0
	})
}

func TestRestoreDoesNotUndoASwitch(t *testing.T) {
	for name, mtls := range map[string]bool{"mtls": true, "plaintext": false} {
		t.Run(name, func(t *testing.T) {
			s := newSystem(t)
			s.dona("share set db --consumer pay,late")
			first := s.startTally("first", mtls)
			s.startTally("second", mtls)
			_, local := s.caller("pay", "tcp:db", "")
			s.session(local, "first")
			s.dona("store backup old.backup")
			s.dona("policy set db --primary second")
			s.session(local, "second")

			host := s.cluster.Hosts[0]
			host.Kill()
			s.Must(errors.Join(os.Remove(filepath.Join(host.DataDir, "store.db")), os.Remove(filepath.Join(host.DataDir, "rules.cache"))))
			restoring, _ := s.tryDona("store restore old.backup --data-dir " + host.DataDir)
			host.Launch()
			s.awaitCurrentCaller()
			_, late := s.caller("late", "tcp:db", "")
			check := func() {
				t.Helper()
				failed := s.insertRows(local)
				s.insertRows(late)
				s.expectNoRows(first)
				if failed > 0 {
					t.Errorf("%d writes of the running caller failed", failed)
				}
			}
			check()
			releasing, _ := s.tryDona("store release --reason test")
			check()
			for _, output := range []string{restoring, releasing} {
				if !strings.Contains(output, "the TCP service db") {
					t.Errorf("no warning names db: %s", output)
				}
			}

			if !mtls { // only ports report the primary
				s.dona("policy set db --primary second")
			}
			s.session(late, "second")
			s.dona("policy set db --primary first")
			s.session(local, "first")
		})
	}
}

func TestFullDiskKeepsNoFormerPrimary(t *testing.T) {
	s := newSystem(t)
	s.dona("share set db --consumer pay")
	first := s.startTally("first", false)
	s.startTally("second", false)
	cache := s.Path("cache")
	disk := systest.Mount(t, cache, "1m")
	s.Export("CACHE_DIRECTORY=" + cache)
	caller, local := s.caller("pay", "tcp:db", "")
	s.session(local, "first")
	s.awaitCached(cache, "db")
	disk.Fill()
	s.dona("policy set db --primary second")
	s.session(local, "second")

	s.cluster.Hosts[0].Kill()
	caller.Kill()
	s.Must(caller.Start())
	for range 3 { // beyond its wait for a host
		s.insertRows(local)
	}
	s.expectNoRows(first)
}

func TestFullDiskKeepsNoRemovedCaller(t *testing.T) {
	s := newSystem(t)
	s.dona("share set db --consumer pay")
	cache := s.Path("cache")
	disk := systest.Mount(t, cache, "1m")
	s.Export("CACHE_DIRECTORY=" + cache)
	db := s.startTally("first", true)
	link := s.cluster.Link()
	s.Export("CACHE_DIRECTORY=" + s.Path("other-cache"))
	_, local := s.caller("pay", "tcp:db", "--host "+link.Hosts())
	pooled := s.session(local, "first")
	s.awaitCached(cache, "callers.db")
	disk.Fill()
	link.GRPC[0].Impair(systest.Impairment{Drop: true}, systest.Impairment{Drop: true})
	s.dona("share set db --consumer other --force")
	s.expectClosed(pooled)

	s.cluster.Hosts[0].Stop(systest.Patience)
	db.Kill()
	s.Must(db.Start())
	for range 3 { // beyond its wait for a host
		s.insertRows(local)
	}
	s.expectNoRows(db)
}

func (s *system) awaitCached(cache, file string) {
	s.Helper()
	systest.Until(s, file+" is cached", func() bool {
		found, _ := filepath.Glob(filepath.Join(cache, "dona", ".callers", "*", file))
		return len(found) > 0
	})
}

func TestSwitchWhileAReplicaOfTheStoreIsMissing(t *testing.T) {
	s := &system{Sandbox: shell.New(t, "redis-server"), identities: map[string]string{}}
	master := s.StartRedis()
	replica := s.StartReplica(master)
	s.cluster = s.StartClusterOn(master, "store.redis.replicas: 1\n", "host")
	s.Export("DONA_HOST="+s.cluster.Hosts[0].GRPC, "DONA_IDENTITY="+s.cluster.Admin)
	s.dona("share set db --consumer pay")
	first := s.startTally("first", true)
	s.startTally("second", true)
	_, local := s.caller("pay", "tcp:db", "")
	s.session(local, "first")

	replica.Kill()
	first.Kill()
	systest.Until(s, "the host misses the replica", func() bool {
		out, _ := s.cluster.Dona("store info")
		return strings.Contains(string(out), "too few replicas")
	})
	apply := func(command string) {
		t.Helper()
		if output, code := s.tryDona(command); code != 0 || !strings.Contains(output, "not replicated") {
			t.Fatalf("dona %s exits %d: %s", command, code, output)
		}
	}
	apply("policy set db --primary second")
	s.session(local, "second")
	apply("share add db --consumer blog")
	apply("share remove db --consumer blog")
	apply("share set db --consumer pay,shop")
	pooled := s.session(local, "second")
	apply("svid revoke svc/pay")
	s.expectClosed(pooled)
}
