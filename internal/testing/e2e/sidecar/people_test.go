//go:build linux

package sidecar

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// exitNotStarted is the exit code of a dona call that has not run its command.
const exitNotStarted = 125

// enrollPerson returns the directory of a new identity such as person/alice.
func (s *system) enrollPerson(name string) string {
	return s.cluster.Enroll(strings.ReplaceAll(name, "/", "-"), name)
}

// auditOf returns a script that prints a service's audit entries.
func (s *system) auditOf(service string) string {
	return fmt.Sprintf(`curl -sS --cacert %[1]s/bundle.pem --cert %[1]s/cert.pem --key %[1]s/key.pem --json '{"service": "%s"}' https://%s/dona.v1.Insights/ListAuditEntries`,
		s.cluster.Admin, service, s.cluster.Hosts[0].HTTP)
}

// curlAs returns a script that calls an mTLS port of pay without dona.
func curlAs(identity, address string) string {
	port := (&url.URL{Host: address}).Port()
	return fmt.Sprintf("curl -sS --cacert %[1]s/bundle.pem --cert %[1]s/cert.pem --key %[1]s/key.pem --resolve pay:%s:127.0.0.1 https://pay:%[2]s/", identity, port)
}

// The database admits the password from everywhere, so only Dodona can keep a person out.
func TestAPersonCallsOnlyTheServicesThatNameThem(t *testing.T) {
	s := newSystem(t, "curl")
	db := systest.StartPostgres(t, s.Address())
	db.SQL("CREATE TABLE notes (author text)")
	port, _ := s.secure("db", "--tcp", db.Address)
	_, app := s.serveHTTP(describeRequest)
	_, payPort := s.secure("pay", "", app)
	alice, bob, admin := s.enrollPerson("person/alice"), s.enrollPerson("person/bob"), s.cluster.Admin
	psql := func(identity, flags string) string {
		return fmt.Sprintf(`dona call tcp:db --identity %s %s -- sh -c '%s'`, identity, flags, db.Client("$DB_ADDR"))
	}
	insert := func(identity, author string) string {
		return fmt.Sprintf(`echo "INSERT INTO notes VALUES ('%s') RETURNING 'inserted'" | %s`, author, psql(identity, ""))
	}
	callPay := func(identity string) string {
		return fmt.Sprintf(`dona call pay --identity %s -- sh -c 'curl -sS -H "X-Forwarded-For: 192.0.2.1" $PAY_URL'`, identity)
	}

	// Neither *, a service of the same name nor the lack of a rule admits a person.
	s.dona("share set db --consumer *,alice")
	s.MustPrint(exitNotStarted, "dona share add db --consumer person/alice", insert(alice, "denied"))
	s.MustPrint(exitNotStarted, "db is not shared with admin/operator", insert(admin, "denied"))
	s.MustPrint(exitNotStarted, "dona share set pay --consumer '*,person/alice'", callPay(alice))
	s.MustPrint(0, "pay is not shared with person/alice", curlAs(alice, payPort))
	s.MustPrint(1, "dona share set pay --consumer '*,person/alice'", "dona share add pay --consumer person/alice")
	s.ExpectFailure("dona share add db --consumer person/alice --identity "+alice, "may not call this method")

	s.MustPrint(0, "with every workload and person/alice, admin/operator", "dona share add db --consumer person/alice,admin/operator")
	s.AwaitOutput(insert(alice, "alice"), "inserted")
	s.MustPrint(0, "inserted", insert(admin, "admin"))
	s.MustPrint(exitNotStarted, "db is not shared with person/bob", insert(bob, "denied"))
	s.expect(db.SQL("SELECT string_agg(author, ' ' ORDER BY author) FROM notes"), "admin alice")
	port.WaitForOutput("person/alice")
	s.UntilPrinted(`"person":"person/alice"`, s.auditOf("db"))
	s.UntilPrinted(`"person":"admin/operator"`, s.auditOf("db"))

	// Bob reports nothing to a host, and is audited all the same.
	s.Write("pay.yaml", "service: pay\nsharing: {consumers: ['*', person/alice, person/bob]}\n")
	s.Sh("dona apply -f pay.yaml")
	s.AwaitOutput(callPay(alice), "caller=[person/alice] [] unit=[] for=[127.0.0.1]")
	s.MustPrint(0, "caller=[person/bob]", curlAs(bob, payPort))
	s.UntilPrinted(`"person":"person/bob"`, s.auditOf("pay"))
	if entries := s.Sh("%s", s.auditOf("db")); strings.Contains(entries, `"person":"person/bob"`) {
		t.Errorf("the log has an access that was denied:\n%s", entries)
	}

	// These callers cannot reach the host, so only the database's port ends their sessions.
	s.dona("share add db --consumer person/bob")
	s.AwaitOutput(insert(bob, "bob"), "inserted")
	for identity, exclude := range map[string]string{alice: "share remove db --consumer person/alice", bob: "svid revoke person/bob --reason left"} {
		link := s.Relay(s.cluster.Hosts[0].GRPC)
		s.Write("sleep.sql", "SET client_connection_check_interval = 100;\nSELECT pg_sleep(600);\n")
		session := s.Background("psql", "%s <sleep.sql", psql(identity, "--host "+link.Address))
		sleepers := func() string { return db.SQL("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'") }
		systest.Until(t, "an open session", func() bool { return sleepers() == "1" })
		link.Impair(systest.Impairment{Drop: true}, systest.Impairment{Drop: true})
		s.dona(exclude)
		systest.Until(t, "the end of the session", func() bool { return sleepers() == "0" })
		session.ExpectExit(2) // psql has lost its connection
	}
}
