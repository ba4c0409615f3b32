//go:build linux

package sidecar

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	failoverPage = "docs/services/failover.md"
	// failoverLimit is three times the target, for a loaded machine.
	failoverLimit = 30 * time.Second
	probeSecret   = "probe-test-password"
)

// newFailoverSystem starts hosts with the configuration in a section of the guide.
func newFailoverSystem(t *testing.T, section string, hosts []string, tools ...string) *system {
	s := &system{Sandbox: shell.New(t, tools...), identities: map[string]string{}}
	s.Write("secret-pg-probe", probeSecret)
	s.Write("secret-redis", probeSecret)
	settings := strings.ReplaceAll(s.BlocksUnder(failoverPage, section, "yaml")[0], "secrets/", s.Path("secret-"))
	var store *systest.Redis
	if len(hosts) > 1 {
		store = s.StartRedis()
	}
	s.cluster = s.StartClusterOn(store, settings, hosts...)
	s.Export("DONA_HOST="+s.cluster.Hosts[0].GRPC, "DONA_IDENTITY="+s.cluster.Admin)
	return s
}

// followFailoverGuide saves the files of a section, and runs its commands.
func (s *system) followFailoverGuide(section string) {
	s.Helper()
	for _, block := range shell.Block.FindAllStringSubmatch(shell.WithFiles(s.Section(failoverPage, section)), -1) {
		systest.Eventually(s, func() error { // on a loaded machine, a plugin's first check can time out
			out, err := s.Command(`dona() { command dona --timeout 2m "$@"; }; ` + block[1]).CombinedOutput()
			s.Log(string(out))
			return err
		})
	}
}

// awaitFailover repeats a write through the caller until it has arrived.
func (s *system) awaitFailover(promoted time.Time, write func() error) {
	s.Helper()
	systest.Eventually(s, write)
	took := time.Since(promoted)
	s.Logf("the first row arrived %v after the promotion", took.Round(100*time.Millisecond))
	if took > failoverLimit {
		s.Errorf("that is more than %v", failoverLimit)
	}
}

// expectSwitches counts the audited choices of a primary after the first.
func (s *system) expectSwitches(want int) {
	s.Helper()
	request := &donav1.ListAuditEntriesRequest{Service: "db", Kinds: []string{"primary.set"}}
	reply, err := donav1.NewInsightsClient(s.cluster.Hosts[0].Conn).ListAuditEntries(s.Context(), request)
	s.Must(err)
	if got := len(reply.Entries) - 1; got != want {
		s.Errorf("%d switches are audited, want %d: %v", got, want, reply.Entries)
	}
}

// A postgresPair is a primary and its replica as the service db, and a caller.
type postgresPair struct {
	*system
	first, second *systest.Postgres
	firstPort     *shell.Process
	local         string
}

func newPostgresPair(t *testing.T) *postgresPair {
	s := &postgresPair{system: newFailoverSystem(t, "PostgreSQL", []string{"host"}, "python3", "make")}
	if s.Command("/usr/bin/python3 -c 'import grpc, google.protobuf, cryptography, psycopg'").Run() != nil {
		t.Skip("missing tool: python3-grpcio or python3-psycopg")
	}
	s.first = systest.StartPostgres(t, s.Address())
	s.first.SQL("CREATE ROLE dona_probe LOGIN PASSWORD '" + probeSecret + "'; CREATE TABLE orders (note text)")
	s.second = s.first.Replica(s.Address())
	s.firstPort, _ = s.secure("db", "--tcp --id db-1", s.first.Address)
	s.secure("db", "--tcp --id db-2", s.second.Address)
	s.dona("share set db --consumer pay")
	_, s.local = s.caller("pay", "tcp:db", "")
	systest.Eventually(s, func() error { return s.write("before", s.first) })
	return s
}

// write inserts a row through the caller, and returns an error unless a server then has it.
func (s *postgresPair) write(note string, server *systest.Postgres) error {
	out, err := s.Command(fmt.Sprintf(`%s --command "INSERT INTO orders VALUES ('%s')"`, server.Client(s.local), note)).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	if server.SQL("SELECT count(*) FROM orders WHERE note = '"+note+"'") == "0" {
		return fmt.Errorf("%s lacks the row %s", server.Address, note)
	}
	return nil
}

func TestCallersFollowAPromotionOfPostgreSQL(t *testing.T) {
	s := newPostgresPair(t)
	s.followFailoverGuide("PostgreSQL")
	s.MustPrint(0, "db-2 does not pass: failure (target status): in recovery", "dona status db")

	// The primary's machine hangs, so it neither responds to the probe nor confirms the switch.
	s.firstPort.Signal(syscall.SIGSTOP)
	defer s.firstPort.Signal(syscall.SIGCONT)
	s.second.SQL("SELECT pg_promote()")
	s.Export("PGCONNECT_TIMEOUT=4")
	s.awaitFailover(time.Now(), func() error { return s.write("after", s.second) })

	// It returns, and still accepts writes.
	s.firstPort.Signal(syscall.SIGCONT)
	s.AwaitOutput("dona status db", "several endpoints pass the probe (db-1, db-2)")
	s.Must(s.write("later", s.second))
	s.expect(s.first.SQL("SELECT DISTINCT note FROM orders"), "before")
	s.expectSwitches(1)
}

func TestCallersFollowRedisSentinel(t *testing.T) {
	for _, name := range []string{"redis", "valkey"} {
		t.Run(name, func(t *testing.T) { followSentinel(t, name) })
	}
}

func followSentinel(t *testing.T, name string) {
	s := newFailoverSystem(t, "Redis", []string{"a", "b"}, name+"-server", name+"-sentinel", "redis-cli")
	s.Export("REDISCLI_AUTH=" + probeSecret)
	const passwords = "--requirepass " + probeSecret + " --masterauth " + probeSecret + " --repl-diskless-sync-delay 0"
	master, first := s.startRedis(name+"-server", passwords)
	firstAsArguments := strings.Replace(first, ":", " ", 1)
	_, second := s.startRedis(name+"-server", passwords+" --replicaof "+firstAsArguments)
	s.secure("db", "--tcp --id db-1", first)
	s.secure("db", "--tcp --id db-2 --replica", second)
	s.dona("share set db --consumer pay")
	_, local := s.caller("pay", "tcp:db", "")
	write := func(note string, server string) func() error {
		return func() error {
			reply := s.redis(local, "sadd orders "+note)
			if s.redis(server, "sismember orders "+note) != "1" {
				return fmt.Errorf("%s lacks the row; the reply is %q", server, reply)
			}
			return nil
		}
	}
	systest.Eventually(s, write("before", second))
	s.MustPrint(1, "other endpoints pass too (db-2)", "dona policy set db --probe tcp --primary-by-probe")
	s.followFailoverGuide("Redis")

	s.Write("sentinel.conf", fmt.Sprintf("bind 127.0.0.1\nport %s\nsentinel monitor db %s 1\nsentinel auth-pass db %s\nsentinel down-after-milliseconds db 3000\n",
		s.Port(), firstAsArguments, probeSecret))
	sentinel := s.Background("sentinel", "%s sentinel.conf", systest.Tool(t, name+"-sentinel"))
	sentinel.WaitForOutput("+slave")
	master.SignalGroup(syscall.SIGKILL)
	systest.Until(t, "the promotion", func() bool { return strings.HasPrefix(s.redis(second, "role"), "master") })
	s.awaitFailover(time.Now(), write("after", second))
	s.expectSwitches(1)
}
