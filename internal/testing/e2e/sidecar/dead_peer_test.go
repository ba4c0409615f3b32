//go:build linux

package sidecar

import (
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// generousDeadPeerLimit allows for a busy machine. The kernel's defaults take over two minutes.
const generousDeadPeerLimit = time.Minute

// A lockingSession holds the lock of a row, and sends a write when the file cut appears.
func (m *machine) lockingSession(db *systest.Postgres, name, address string) *shell.Process {
	m.s.Helper()
	psql := m.enter + " " + db.Client(address) + "?tcp_user_timeout=5000"
	m.s.AwaitOutput(psql+` -c "SELECT 'connected'"`, "connected")
	m.s.Write(name+".sql", fmt.Sprintf(`SET tcp_keepalives_idle = 2; SET tcp_keepalives_interval = 1; SET tcp_keepalives_count = 3;
SET tcp_user_timeout = 5000; -- keepalives do not start if the cut has dropped the last acknowledgement
BEGIN;
SELECT 'locked' FROM stock WHERE name = '%s' FOR UPDATE;
\! until [ -e cut ]; do sleep 0.1; done
INSERT INTO stock VALUES ('late');
COMMIT;
`, name))
	p := m.s.Background(name, "%s -f %s.sql", psql, name)
	p.WaitForOutput("locked")
	return p
}

func TestBothEndsNoticeALostMachine(t *testing.T) {
	const mtls = "--mtls --address " + serverIP + ":15432 --app-address " + serverIP + ":5432"
	for name, c := range map[string]struct{ server, both string }{
		"mTLS":          {server: mtls},
		"shorter_limit": {server: mtls, both: "--dead-peer-timeout 5s"},
		"plaintext":     {server: "--address " + serverIP + ":5432"},
	} {
		t.Run(name, func(t *testing.T) {
			inPrivateNetwork(t, func(s *system) {
				m := s.addMachine()
				db := systest.StartPostgres(t, serverIP+":5432")
				db.SQL("CREATE TABLE stock AS SELECT unnest(ARRAY['direct', 'dona']) AS name")
				s.start("register", "db", "--variant v1 --tcp %s %s", c.server, c.both)
				s.dona("share set db --consumer pay")
				sessions := map[string]*shell.Process{
					"direct": m.lockingSession(db, "direct", db.Address),
					"dona":   m.lockingSession(db, "dona", m.call(c.both)),
				}
				m.cut()
				s.Write("cut", "")
				s.expectEndOfSessions(db, sessions)
				s.expect(db.SQL("SELECT count(*) FROM stock"), "2")
			})
		})
	}
}

// expectEndOfSessions waits until each client has failed, and its lock is free.
func (s *system) expectEndOfSessions(db *systest.Postgres, sessions map[string]*shell.Process) {
	s.Helper()
	begin := time.Now()
	seen := map[string]time.Duration{}
	note := func(event string, happened bool) {
		if happened && seen[event] == 0 {
			seen[event] = time.Since(begin).Round(100*time.Millisecond) + 1
		}
	}
	systest.Within(s, generousDeadPeerLimit, func() error {
		free := db.SQL("SELECT name FROM stock FOR UPDATE SKIP LOCKED")
		for name, session := range sessions {
			note(name+": lock free", strings.Contains(free, name))
			note(name+": write failed", strings.Contains(session.Output(), "connection to server was lost"))
		}
		if len(seen) < 2*len(sessions) {
			return fmt.Errorf("only this has happened: %v", seen)
		}
		return nil
	})
	for event, after := range seen {
		s.Logf("%s after %.1f s", event, after.Seconds())
	}
}

func TestAReaderThatStallsForTwoMinutesGetsAllItsData(t *testing.T) {
	inPrivateNetwork(t, func(s *system) {
		m := s.addMachine()
		const large, small, stall = 256 << 20, 1 << 20, 2 * time.Minute
		// The server has closed long before the reader of the small response continues.
		app := s.serveTCP(func(conn net.Conn) {
			var action string
			var size int64
			if _, err := fmt.Fscanln(conn, &action, &size); err != nil {
				return
			}
			if action == "get" {
				_, _ = io.CopyN(conn, largeUpload(), size)
				return
			}
			time.Sleep(stall)
			n, _ := io.CopyN(io.Discard, conn, size)
			_, _ = fmt.Fprintln(conn, n)
		})
		s.start("register", "db", "--variant v1 --tcp --mtls --address %s:15432 --app-address %s", serverIP, app)
		s.dona("share set db --consumer pay")
		connect := "exec 3<>/dev/tcp/" + strings.Replace(m.call(""), ":", "/", 1)
		get := func(size int, pause time.Duration) string {
			return fmt.Sprintf("%s bash -ec '%s; echo get %d >&3; sleep %.0f; wc -c <&3'", m.enter, connect, size, pause.Seconds())
		}
		s.AwaitOutput(get(12345, 0), "12345")

		clients := map[*shell.Process]int{
			s.Background("large", "%s", get(large, stall)): large,
			s.Background("small", "%s", get(small, stall)): small,
			s.Background("upload", "%s bash -ec '%s; echo put %d >&3; head -c %[3]d /dev/zero >&3; cat <&3'", m.enter, connect, large): large,
		}
		time.Sleep(stall)
		for client, size := range clients {
			client.ExpectExit(0)
			s.expect(strings.TrimSpace(client.Output()), fmt.Sprint(size))
		}
	})
}

func TestConnectionsThatRedisHasClosedReleaseTheirDescriptors(t *testing.T) {
	s := newSystem(t, "redis-server")
	_, db := s.startRedis("redis-server", "--protected-mode no")
	server, _ := s.secure("db", "--tcp", db)
	s.dona("share set db --consumer pay")
	caller, local := s.caller("pay", "tcp:db", "")
	systest.Until(t, "Redis to respond", func() bool { return s.redis(local, "ping") == "PONG" })
	descriptors := func(p *shell.Process) int {
		open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.PID()))
		s.Must(err)
		return len(open)
	}
	before := map[*shell.Process]int{server: descriptors(server), caller: descriptors(caller)}

	for range 20 {
		conn := s.dial(local) // it stays open
		_, err := io.WriteString(conn, "QUIT\r\n")
		s.Must(err)
		reply, err := io.ReadAll(conn)
		s.Must(err)
		s.expect(string(reply), "+OK\r\n")
	}
	closed := time.Now()
	const unrelated = 5 // such as a health check
	systest.Eventually(t, func() error {
		for p, count := range before {
			if more := descriptors(p) - count; more > unrelated {
				return fmt.Errorf("%s holds %d more descriptors", p.Name, more)
			}
		}
		return nil
	})
	t.Logf("released after %.0f s", time.Since(closed).Seconds())
}

func TestTheDeadPeerTimeoutHasLimits(t *testing.T) {
	s := shell.New(t)
	for _, value := range []string{"0", "1s", "1h"} {
		s.MustPrint(systest.ExitUsage, "must be between 3s and 10m", "dona run db --variant v1 --tcp --dead-peer-timeout "+value+" -- true")
	}
}
