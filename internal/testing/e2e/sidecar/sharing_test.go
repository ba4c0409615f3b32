//go:build linux

package sidecar

import (
	"fmt"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// The database admits the password from everywhere, so only Dodona can keep the caller out.
func TestADatabaseAdmitsNoServiceUntilARuleNamesIt(t *testing.T) {
	s := newSystem(t)
	db := systest.StartPostgres(t, s.Address())
	db.SQL("CREATE TABLE posts (author text)")
	link := s.Relay(s.cluster.Hosts[0].GRPC)
	blog, local := s.caller("blog", "tcp:db", "--host "+link.Address) // it watches before db exists
	s.secure("db", "--tcp", db.Address)
	insert := db.Client(local) + ` -c "INSERT INTO posts VALUES ('blog') RETURNING 'inserted'" 2>&1`
	expectRejected := func(rows string) {
		t.Helper()
		for range 5 {
			s.Sh("%s || true", insert)
		}
		if got := db.SQL("SELECT count(*) FROM posts"); got != rows {
			t.Fatalf("the database has %s rows, want %s", got, rows)
		}
	}
	s.UntilPrinted("primary", "dona status db")
	expectRejected("0")
	const command = "dona share add db --consumer blog"
	blog.WaitForOutput(command)

	s.MustPrint(0, "with blog", command)
	s.AwaitOutput(insert, "inserted")
	s.expect(db.SQL("SELECT count(*) FROM posts"), "1")

	// The caller keeps its routes, so the port alone rejects it.
	link.Impair(systest.Impairment{Drop: true}, systest.Impairment{Drop: true})
	seen := len(blog.Output())
	s.MustPrint(0, "no other service may call it", "dona share clear db --force")
	systest.Until(t, "the port's denial", func() bool {
		s.Sh("%s -c 'SELECT 1' 2>&1 || true", db.Client(local))
		return strings.Contains(blog.Output()[seen:], command)
	})
	expectRejected("1")
}

func (s *system) expectPrinted(command string, want, unwanted []string) {
	s.Helper()
	systest.Eventually(s, func() error {
		out := strings.Join(strings.Fields(s.Sh("%s 2>&1", command)), " ")
		for _, text := range want {
			if strings.Count(out, text) != 1 {
				return fmt.Errorf("%s must print %q once:\n%s", command, text, out)
			}
		}
		for _, text := range unwanted {
			if strings.Contains(out, text) {
				return fmt.Errorf("%s prints %q:\n%s", command, text, out)
			}
		}
		return nil
	})
}

func TestADeadPrimaryIsOneHeadlineAndOneAlarm(t *testing.T) {
	s := newSystem(t)
	primary, _ := s.secure("db", "--tcp --id db-z", s.serveTCP(greetAndEcho("db-z")))
	s.secure("db", "--tcp --id db-b", s.serveTCP(greetAndEcho("db-b")))
	s.dona("share set db --consumer pay")
	_, local := s.caller("pay", "tcp:db", "")
	s.expectPrinted("dona status", []string{" 2 0 - - ", "db db-z db-b (waiting) required pay"}, nil)
	s.expectPrinted("dona status db", []string{"2 endpoints", "TCP, to the primary", "mTLS is required", "shared with pay"}, nil)

	primary.Kill()
	const advice = "promote db-b in the database and run dona policy set db --primary db-b"
	misleading := []string{"open files", "no instance", "no running instance", "callers get no endpoint", "callers' requests fail"}
	s.expectPrinted("dona store info", []string{"service db:", "the primary db-z has lost contact", advice}, misleading)
	s.expectPrinted("dona status db", []string{"WARNING: the primary db-z", advice, "primary, silent"}, append(misleading, "is down"))

	// Without the primary's alarm, these failures would raise one of their own.
	systest.Until(t, "a lasting outage", func() bool {
		_, _, _ = s.greeting(local)
		return strings.Contains(s.Sh("dona status db --json"), `"alarm":true`)
	})
	s.expectPrinted("dona status db", []string{"FAILING: the primary db-z is down", advice, "primary, down"}, misleading)
	s.expectPrinted("dona status", []string{advice, "db-z (down)"}, misleading)
	s.expectPrinted("dona store info", []string{"service db:", "the primary db-z is down", advice}, misleading)
}
