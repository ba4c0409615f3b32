//go:build unix

package systest

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

const (
	// PostgresPassword is that of the user postgres.
	PostgresPassword = "pg-test-password"
	nobodyID         = 65534
)

// Postgres is a real PostgreSQL server on loopback. It stops when the test ends.
type Postgres struct {
	Address string

	t       *testing.T
	bin     string
	dir     string
	process *exec.Cmd
}

// StartPostgres starts a primary that admits every address with the password, so that it also
// works behind an mTLS port. It skips the test if PostgreSQL is not installed.
func StartPostgres(t *testing.T, address string) *Postgres {
	t.Helper()
	s := newPostgres(t, address)
	Must(t, os.WriteFile(filepath.Join(s.dir, "password"), []byte(PostgresPassword), 0o644))
	s.run("initdb", "--pgdata=data", "--username=postgres", "--pwfile=password", "--auth=scram-sha-256", "--no-sync", "--no-locale")
	rules := "host all,replication all all scram-sha-256\n"
	Must(t, os.WriteFile(filepath.Join(s.dir, "data", "pg_hba.conf"), []byte(rules), 0o600))
	s.start()
	return s
}

// StartTrustingPostgres starts a primary with the defaults of initdb: it admits clients on
// 127.0.0.1 without a password, and no others.
func StartTrustingPostgres(t *testing.T, address string) *Postgres {
	t.Helper()
	s := newPostgres(t, address)
	s.run("initdb", "--pgdata=data", "--username=postgres", "--no-sync", "--no-locale")
	s.start()
	return s
}

// Replica starts a streaming replica of s.
func (s *Postgres) Replica(address string) *Postgres {
	s.t.Helper()
	replica := newPostgres(s.t, address)
	replica.run("pg_basebackup", "--pgdata=data", "--dbname="+s.URL(), "--write-recovery-conf", "--checkpoint=fast", "--no-sync")
	replica.start()
	return replica
}

// URL returns the connection string of the superuser.
func (s *Postgres) URL() string {
	return "postgresql://postgres:" + PostgresPassword + "@" + s.Address + "/postgres"
}

// Client returns psql as a shell command for the superuser at another address, such as the local
// port of a caller. It prints only rows.
func (s *Postgres) Client(address string) string {
	url := "postgresql://postgres:" + PostgresPassword + "@" + address + "/postgres"
	return filepath.Join(s.bin, "psql") + " --no-psqlrc --no-align --tuples-only --quiet --dbname=" + url
}

// SQL runs statements, and returns their rows.
func (s *Postgres) SQL(statements string) string {
	s.t.Helper()
	return s.run("psql", "--no-psqlrc", "--no-align", "--tuples-only", "--command="+statements, s.URL())
}

// Stop shuts the server down.
func (s *Postgres) Stop() {
	if s.process.ProcessState == nil {
		_ = s.process.Process.Signal(syscall.SIGINT)
		_ = s.process.Wait()
	}
}

func newPostgres(t *testing.T, address string) *Postgres {
	t.Helper()
	programs, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres") // Debian's are not on PATH
	if len(programs) == 0 {
		program, err := filepath.EvalSymlinks(Tool(t, "postgres"))
		Must(t, err)
		programs = append(programs, program)
	}
	dir, err := os.MkdirTemp("", "postgres") // another user cannot enter t.TempDir
	Must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if os.Geteuid() == 0 {
		Must(t, os.Chown(dir, nobodyID, nobodyID))
	}
	return &Postgres{Address: address, t: t, bin: filepath.Dir(programs[0]), dir: dir}
}

func (s *Postgres) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(s.bin, program), args...)
	cmd.Dir = s.dir
	cmd.Env = []string{"HOME=" + s.dir, "LC_ALL=C"}
	if os.Geteuid() == 0 { // PostgreSQL does not run as root
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobodyID, Gid: nobodyID}}
	}
	return cmd
}

func (s *Postgres) run(program string, args ...string) string {
	s.t.Helper()
	out, err := s.command(program, args...).CombinedOutput()
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", program, err, out)
	}
	return strings.TrimSpace(string(out))
}

func (s *Postgres) start() {
	s.t.Helper()
	host, port, err := net.SplitHostPort(s.Address)
	Must(s.t, err)
	s.process = s.command("postgres", "-D", "data", "-h", host, "-p", port, "-k", "", "-F", "-c", "shared_buffers=16MB")
	s.process.Stderr = s.t.Output()
	Must(s.t, s.process.Start())
	s.t.Cleanup(s.Stop)
	Until(s.t, "PostgreSQL to accept connections", func() bool {
		return s.command("pg_isready", "--dbname="+s.URL()).Run() == nil
	})
}
