package identity_test

import (
	"crypto/tls"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/svid"
	"github.com/dodona-project/dodona/internal/testing/donatest"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

func TestFrozenHostDoesNotBlockRenewal(t *testing.T) {
	frozen, err := net.Listen("tcp", "127.0.0.1:0") // connects, but never responds
	fatal(t, err)
	defer func() { _ = frozen.Close() }()
	h := newFakeHost(t, 3*time.Second, "/host/h1")
	r := rotating(t, identity.Config{Hosts: frozen.Addr().String() + "," + h.hosts, Bootstrap: frozen.Addr().String() + "," + h.first, Token: good})
	first, _ := r.Current()
	// The frozen host would use up the whole timeout of each attempt.
	donatest.Until(t, "a renewal", func() bool { s, _ := r.Current(); return s != first })
}

func TestFailedSaveKeepsBothIdentities(t *testing.T) {
	h := newFakeHost(t, 3*time.Second, "/host/h1")
	h.uses = 100
	dir := filepath.Join(t.TempDir(), "identity")
	first, err := identity.Bootstrap(t.Context(), h.first, identity.Request{Token: "good"})
	fatal(t, err)
	fatal(t, identity.Save(dir, first))
	obstacle := filepath.Join(dir, svid.StagedCertFile) // fails the last write, as a full disk may
	fatal(t, os.Mkdir(obstacle, 0o700))
	onDisk := func() string {
		files, err := svidfile.Open(dir, svidfile.Options{AllowExpired: true})
		if err != nil {
			return err.Error()
		}
		defer func() { _ = files.Close() }()
		s, _ := files.GetX509SVID()
		return s.Certificates[0].SerialNumber.String()
	}
	before := onDisk()

	r := rotating(t, identity.Config{Hosts: h.hosts, Bootstrap: h.first, Token: good, Dir: dir})
	donatest.Until(t, "a valid SVID after the first has expired", func() bool {
		_, err := r.GetX509SVID()
		return err == nil && time.Now().After(first.Expires())
	})
	if got := onDisk(); got != before {
		t.Errorf("on disk: %s, want %s", got, before)
	}
	h.leave() // so only a retry can save it
	fatal(t, os.Remove(obstacle))
	donatest.Until(t, "the save", func() bool {
		s, _ := r.Current()
		return onDisk() == s.X509.Certificates[0].SerialNumber.String()
	})
}

func TestInterruptedSaveIsReadable(t *testing.T) {
	ca := svidtest.NewCA(t, domain)
	dir, next := filepath.Join(t.TempDir(), "old"), filepath.Join(t.TempDir(), "new")
	ca.Source("/svc/web").Write(t, dir)
	want := ca.Source("/svc/web")
	want.Write(t, next)
	fatal(t, os.Rename(filepath.Join(next, svidfile.CertFile), filepath.Join(dir, svid.StagedCertFile)))
	fatal(t, os.Rename(filepath.Join(next, svidfile.KeyFile), filepath.Join(dir, svidfile.KeyFile)))
	files, err := svidfile.Open(dir, svidfile.Options{})
	fatal(t, err)
	defer func() { _ = files.Close() }()
	if got, _ := files.GetX509SVID(); !got.Certificates[0].Equal(want.SVID.Certificates[0]) {
		t.Error("it did not load the new certificate")
	}
}

func TestHandshakeErrorNamesTheExpiry(t *testing.T) {
	h := newFakeHost(t, -time.Second, "/host/h1")
	s, err := identity.Bootstrap(t.Context(), h.first, identity.Request{Token: "good"})
	fatal(t, err)
	_, err = tls.Dial("tcp", h.hosts, alpn(identity.ClientTLS(svidtest.Source{SVID: s.X509, Bundle: s.Bundle})))
	if err == nil || !strings.Contains(err.Error(), "/svc/web expired at") {
		t.Errorf("error: %v", err)
	}
}
