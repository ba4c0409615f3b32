//go:build linux

package sidecar

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// shortLifetime leaves a process 8 s to renew, and to notice that it cannot.
const shortLifetime = "identity.ttl: 20s\nidentity.minTTL: 1s\n"

// An outage is a Redis database behind mTLS and its caller, each with its own link to the hosts.
type outage struct {
	*system
	db, pay         *shell.Process
	dbLink, payLink *systest.Link
	database        *systest.Redis
	local           string
	written         int // rows that the database has acknowledged
}

// newOutage starts one host, or else the named ones on a Redis store.
func newOutage(t *testing.T, settings string, hosts ...string) *outage {
	s := &system{Sandbox: shell.New(t, "redis-server"), identities: map[string]string{}}
	if len(hosts) == 0 {
		s.cluster = s.StartClusterOn(nil, settings, "host")
	} else {
		s.cluster = s.StartCluster(settings, hosts...)
	}
	o := &outage{system: s, dbLink: s.cluster.Link(), payLink: s.cluster.Link()}
	o.database = &systest.Redis{Address: s.Address()}
	_, port, _ := net.SplitHostPort(o.database.Address)
	s.Export("XDG_CACHE_HOME="+s.Path("cache"), "DONA_BOOTSTRAP=") // found through the link, as by default
	o.db = s.start("run", "db", "--variant v1 --tcp --mtls --host %s --app-address %s -- redis-server --bind 127.0.0.1 --port %s --save '' --appendonly yes --requirepass %s",
		o.dbLink.Hosts(), o.database.Address, port, systest.RedisPassword)
	s.dona("share set db --consumer pay")
	o.pay, o.local = s.caller("pay", "tcp:db", "--stop-timeout 1s --host "+o.payLink.Hosts())
	o.awaitRow()
	return o
}

// insert writes a row in a new session. That stays open, so that the next one requires a TLS handshake.
func (o *outage) insert(address string) error {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return err
	}
	o.Cleanup(func() { _ = conn.Close() })
	o.Must(conn.SetDeadline(time.Now().Add(systest.Patience)))
	if _, err := fmt.Fprintf(conn, "AUTH %s\r\nRPUSH rows row\r\n", systest.RedisPassword); err != nil {
		return err
	}
	replies := bufio.NewReader(conn)
	for _, want := range []string{"+OK", ":"} {
		if reply, err := replies.ReadString('\n'); !strings.HasPrefix(reply, want) {
			return errors.Join(fmt.Errorf("the reply is %q", reply), err)
		}
	}
	o.written++
	return nil
}

func (o *outage) awaitRow() {
	o.Helper()
	systest.Eventually(o, func() error { return o.insert(o.local) })
}

// writeUntil requires that every new session works, through Dodona as without it.
func (o *outage) writeUntil(what string, done func() bool) {
	o.Helper()
	limit, after := time.Now().Add(systest.Patience), 0
	for pace := time.Tick(250 * time.Millisecond); after < 8; <-pace {
		o.Must(o.insert(o.database.Address))
		if err := o.insert(o.local); err != nil {
			o.Fatalf("a write failed while waiting until %s: %v", what, err)
		}
		if after > 0 || done() {
			after++
		} else if time.Now().After(limit) {
			o.Fatalf("timed out while waiting until %s", what)
		}
	}
	o.expectRows()
}

func (o *outage) expectRows() {
	o.Helper()
	const check = `local n = redis.call("LLEN", "rows"); assert(n == tonumber(ARGV[1]), n .. " rows, want " .. ARGV[1]); return n`
	o.Must(o.database.Do(systest.RedisPassword, "EVAL", check, 0, o.written))
}

// certificates returns a condition: that those of some services have all expired, or are all valid.
func (o *outage) certificates(expired bool, services ...string) func() bool {
	return func() bool {
		return !slices.ContainsFunc(services, func(service string) bool {
			leaf, err := systest.Certificate(o.identity(service))
			return err != nil || time.Now().After(leaf.NotAfter) != expired
		})
	}
}

func (o *outage) restart(p *shell.Process) {
	o.Helper()
	p.Stop(systest.Patience)
	o.Must(p.Start())
	o.awaitRow()
}

// expiredLeases counts the log lines about them.
func (o *outage) expiredLeases() (n int) {
	for _, h := range o.cluster.Hosts {
		n += strings.Count(h.Output(), "leases expired")
	}
	return n
}

func impairLink(link *systest.Link, how systest.Impairment) {
	for _, relay := range link.GRPC {
		relay.Impair(how, how)
		if how.Reset {
			relay.Disconnect()
		}
	}
}

func TestADatabaseServesWhileItsDonaReachesNoHost(t *testing.T) {
	o := newOutage(t, "")
	impairLink(o.dbLink, systest.Impairment{Drop: true})
	o.writeUntil("its lease has expired", func() bool { return o.expiredLeases() > 0 })

	o.restart(o.db)
	_, o.local = o.caller("pay", "tcp:db", "--host "+o.payLink.Hosts())
	o.awaitRow()
	o.expectRows()

	o.dona("svid revoke svc/db")
	systest.Until(o, "the revoked database gets no connection", func() bool { return o.insert(o.local) != nil })
}

func TestADatabaseOutlastsItsCertificatesWithoutHosts(t *testing.T) {
	o := newOutage(t, shortLifetime)
	host := o.cluster.Hosts[0]
	host.Kill()
	o.writeUntil("both certificates have expired", o.certificates(true, "db", "pay"))
	o.restart(o.db)
	o.restart(o.pay)
	host.Launch()
	o.writeUntil("both have renewed", o.certificates(false, "db", "pay"))
}

func TestADatabaseOutlastsItsCertificatesWithoutTheStore(t *testing.T) {
	o := newOutage(t, shortLifetime, "a", "b")
	o.cluster.Redis.Kill()
	o.writeUntil("both certificates have expired", o.certificates(true, "db", "pay"))
	o.Must(o.cluster.Redis.Start())
	o.writeUntil("both have renewed", o.certificates(false, "db", "pay"))
}

func TestASilentDatabaseOutlastsItsCertificate(t *testing.T) {
	o := newOutage(t, shortLifetime)
	impairLink(o.dbLink, systest.Impairment{Reset: true})
	o.writeUntil("its certificate has expired", o.certificates(true, "db"))
	o.restart(o.pay)
	impairLink(o.dbLink, systest.Impairment{})
	o.writeUntil("it has renewed", o.certificates(false, "db"))
}

func TestASilentCallerOutlastsItsCertificateUntilItIsRevoked(t *testing.T) {
	o := newOutage(t, shortLifetime)
	impairLink(o.payLink, systest.Impairment{Reset: true})
	o.writeUntil("its certificate has expired", o.certificates(true, "pay"))
	o.dona("svid revoke svc/pay")
	systest.Until(o, "the revoked caller gets no connection", func() bool { return o.insert(o.local) != nil })
}

func TestNoLeaseExpiresWhenTheFirstHostReturns(t *testing.T) {
	o := newOutage(t, "session.restart_grace: 5m\n", "a", "b")
	a, b := o.cluster.Hosts[0], o.cluster.Hosts[1]
	for _, link := range []*systest.Link{o.dbLink, o.payLink} { // so that b serves both leases
		link.GRPC[0].Impair(systest.Impairment{Reset: true}, systest.Impairment{})
	}
	a.Stop(systest.Patience)
	o.restart(o.db)
	b.Stop(systest.Patience)
	passed := func(d time.Duration) func() bool {
		end := time.Now().Add(d)
		return func() bool { return time.Now().After(end) }
	}
	o.writeUntil("the leases are overdue", passed(15*time.Second))

	before := o.expiredLeases()
	a.Launch()
	systest.Until(o, "the host has started", func() bool {
		_, err := o.cluster.Dona("status db")
		return err == nil
	})
	o.writeUntil("its first sweeps are over", passed(0))
	if o.expiredLeases() > before {
		t.Error("the host has not waited for the endpoints")
	}
}
