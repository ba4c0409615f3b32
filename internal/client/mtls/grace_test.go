package mtls_test

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/svid"
	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// byHost makes a certificate look as a host issues it with an identity.renew_grace.
func byHost(renewGrace time.Duration) func(*x509.Certificate) {
	return func(c *x509.Certificate) {
		c.Subject = pkix.Name{Organization: []string{svid.Organization}, OrganizationalUnit: []string{svid.GraceUnit(renewGrace)}}
	}
}

func fingerprint(s svidtest.Source) []byte {
	return svid.Fingerprint(s.ID.String(), s.Certificates[0].SerialNumber.Bytes())
}

// A verifier is a process of service db with two hosts, and a peer whose certificate lasts an hour.
type verifier struct {
	*testing.T
	ca        *svidtest.CA
	own, peer svidtest.Source
	contact   *mtls.Contact
	gate      *mtls.Gate
	list      *donav1.CallerList
}

func (v *verifier) start(record mtls.ContactRecord) {
	gate, err := mtls.NewGate(v.own, slog.New(slog.DiscardHandler))
	if err != nil {
		v.Fatal(err)
	}
	v.contact, v.gate = mtls.NewContact(2, record), gate
	gate.Contact = v.contact
	gate.Use(v.list)
	gate.Settle()
}

// act applies a step, which may be a duration to wait.
func (v *verifier) act(step string) {
	switch step {
	case "connect":
		v.contact.Opened()
	case "lose one":
		v.contact.Closed(0)
		v.contact.Failed(0)
	case "lose all":
		v.act("lose one")
		v.contact.Failed(1)
	case "fail":
		v.contact.Failed(0)
		v.contact.Failed(1)
	case "restart":
		var record mtls.ContactRecord
		saved, err := json.Marshal(v.contact.Record())
		if err != nil || json.Unmarshal(saved, &record) != nil {
			v.Fatal("cannot save the record: ", err)
		}
		v.start(record)
	case "restart without a cache":
		v.start(mtls.ContactRecord{})
	case "silent":
		v.list.SilentCertificates = [][]byte{fingerprint(v.peer)}
	case "sibling silent":
		v.list.SilentCertificates = [][]byte{fingerprint(v.ca.Source("/svc/db"))}
	case "returned":
		v.list.SilentCertificates = nil
	case "revoked":
		sum := sha256.Sum256([]byte(v.peer.ID.String()))
		v.list.Revoked = []*donav1.RevokedIdentity{{SpiffeIdSha256: sum[:]}}
	case "other PKI":
		v.peer = v.ca.Source("/svc/db")
	case "other CA":
		v.peer.SVID = svidtest.NewCA(v, domain).Issue("/svc/db", byHost(time.Hour))
	case "longest grace":
		v.peer = v.ca.Source("/svc/db", byHost(720*time.Hour))
	case "grace turned off":
		v.own = v.ca.Source("/svc/db", byHost(0), svidtest.Lasting(48*time.Hour))
		v.act("restart")
		v.act("connect")
	default:
		wait, err := time.ParseDuration(step)
		if err != nil {
			v.Fatal(err)
		}
		time.Sleep(wait)
	}
	v.gate.Use(v.list)
}

// accepts makes a handshake with the peer in each direction. The peer presents its certificate in any case.
func (v *verifier) accepts() (asServer, asCaller bool) {
	presented := tls.Certificate{Certificate: [][]byte{v.peer.Certificates[0].Raw}, PrivateKey: v.peer.PrivateKey}
	peer := &tls.Config{Certificates: []tls.Certificate{presented}, InsecureSkipVerify: true}
	isSilent := func(f []byte) bool {
		return slices.ContainsFunc(v.list.SilentCertificates, func(listed []byte) bool { return bytes.Equal(listed, f) })
	}
	grace := mtls.Grace{Contact: v.contact, IsSilent: isSilent, Revokes: v.gate.Revokes}
	return handshake(tls.Server, v.gate.Secure(nil), tls.Client, peer), handshake(tls.Client, grace.ClientConfig(v.own, "db"), tls.Server, peer)
}

type tlsSide = func(net.Conn, *tls.Config) *tls.Conn

// handshake reports whether the first side accepts the second.
func handshake(own tlsSide, ownConfig *tls.Config, peer tlsSide, peerConfig *tls.Config) bool {
	a, b := net.Pipe()
	defer a.Close()
	_ = a.SetDeadline(time.Now().Add(time.Millisecond)) // a pipe has no buffer for an alert
	go func() {
		defer b.Close()
		_, _ = peer(b, peerConfig).Read(make([]byte, 1))
	}()
	return own(a, ownConfig).Handshake() == nil
}

func TestWhenAnExpiredCertificateIsAccepted(t *testing.T) {
	for steps, want := range map[string]bool{
		"59m": true,
		"61m": false,

		"30m, lose all, 2h":                              true,
		"30m, lose all, 3h29m":                           true,
		"30m, lose all, 3h31m":                           false, // identity.renew_grace
		"61m, lose all, 1m":                              false, // it expired before the outage
		"30m, lose one, 1h":                              false,
		"59m50s, lose one, connect, 20s":                 false,
		"30m, revoked, lose all, 1h":                     false,
		"other PKI, 30m, lose all, 1h":                   false,
		"other CA, 30m, lose all, 1h":                    false,
		"grace turned off, 30m, lose all, 1h":            false,
		"longest grace, 30m, lose all, 23h":              true,
		"longest grace, 30m, lose all, 24h":              false, // its CA has expired too
		"30m, lose all, 1h, connect, 59s":                true,
		"30m, lose all, 1h, connect, 61s":                false,
		"30m, lose all, 1h, connect, 61s, revoked":       false,
		"30m, lose all, 1h, connect, revoked":            false,
		"30m, lose all, 29m50s, connect, 20s":            true, // it had no time to renew
		"30m, lose all, 1h, connect, 10s, lose all, 10m": true,
		"30m, lose all, 1h, connect, 2m, lose all":       false,

		"30m, lose all, 1h, restart":                             true,
		"30m, lose all, 1h, restart, fail, 1h, restart, fail":    true,
		"30m, lose all, 1h, restart, connect, 30s":               true,
		"30m, lose all, 1h, restart, connect, 61s":               false,
		"30m, lose all, 1h, connect, 10s, restart, connect, 10s": true,
		"30m, restart, 1h, fail":                                 true,
		"30m, restart, 1h, connect":                              false,
		"61m, lose all, restart, fail":                           false,
		"30m, lose all, 1h, restart without a cache, fail":       false,

		"silent, 3h59m":                true,
		"silent, 4h1m":                 false,
		"sibling silent, 61m":          false,
		"silent, 2h, revoked":          false,
		"silent, 2h, returned, 61s":    false,
		"silent, 2h, lose all, 30s":    true,
		"silent, 2h, lose all, 61s":    false, // its revocations are no longer current
		"silent, 2h, restart, fail":    false,
		"silent, 2h, restart, connect": true,
	} {
		t.Run(steps, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ca := svidtest.NewCA(t, domain)
				v := &verifier{T: t, ca: ca, list: &donav1.CallerList{Consumers: []string{"*"}}}
				v.own, v.peer = ca.Source("/svc/db", byHost(24*time.Hour), svidtest.Lasting(48*time.Hour)), ca.Source("/svc/db", byHost(3*time.Hour))
				v.start(mtls.ContactRecord{})
				for step := range strings.SplitSeq("connect, "+steps, ", ") {
					v.act(step)
				}
				if asServer, asCaller := v.accepts(); asServer != want || asCaller != want {
					t.Errorf("a server accepts it: %t, and a caller: %t; want %t", asServer, asCaller, want)
				}
			})
		})
	}
}

func TestNoCertificateGetsMoreThanADay(t *testing.T) {
	leaf := &x509.Certificate{Subject: pkix.Name{Organization: []string{svid.Organization}, OrganizationalUnit: []string{"grace seconds 999999"}}}
	if grace, _ := svid.Grace(leaf); grace != 24*time.Hour {
		t.Errorf("got %s", grace)
	}
}

// expire replaces the SVID with one that has just expired.
func (w *world) expire(r *renewable) {
	expiry := time.Now().Truncate(time.Second).Add(time.Second)
	next := w.ca.Issue(r.ID.Path(), byHost(time.Hour), func(c *x509.Certificate) { c.NotAfter = expiry })
	time.Sleep(time.Until(expiry) + time.Millisecond)
	r.current.Store(next)
}

func TestCallsOutlastAnOutage(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		pay, orders := w.renewable("/svc/pay"), w.renewable("/svc/orders")
		server, listener := w.dial(pay), w.listen()
		if w.protocol == grpcProtocol {
			w.serveGRPC(server, listener, &dona.ServerConfig{})
		} else {
			w.serveHTTP(server, listener, &dona.ServerConfig{})
		}
		w.register("pay", listener.Addr().String())
		caller := w.callerWith(orders, dona.WithMTLS())
		caller.await("caller=orders ")
		w.must(server.Service("pay").Ready(w.Context()))

		w.host.Stop()
		donatest.Until(w, "both have lost the host", func() bool {
			return server.Service("pay").Status().Stale && caller.client.Service("pay").Status().Stale
		})
		w.expire(pay)
		w.expire(orders)
		w.callerOf(caller.client).expect("caller=orders ")
	})
}

func TestAConnectedServerAcceptsOnlyASilentCallersExpiredCertificate(t *testing.T) {
	forEachProtocol(t, func(w *world) {
		w.serve(dona.ServerConfig{})
		source := w.renewable("/svc/orders")
		client := w.callerWith(source, dona.WithMTLS()).client
		w.expire(source)
		await := func(want string) {
			w.Helper()
			donatest.Until(w, "a new connection results in "+want, func() bool { return strings.Contains(w.callerOf(client).call(), want) })
		}
		await("this client has no valid SVID: the SVID of spiffe://example.org/svc/orders expired")
		if w.handled.Load() != 0 {
			w.Error("a request has reached the handler")
		}

		silent := [][]byte{fingerprint(svidtest.Source{SVID: source.current.Load()})}
		w.publish(&donav1.CallerList{Service: "pay", Consumers: []string{"*"}, SilentCertificates: silent})
		await("caller=orders ")
	})
}
