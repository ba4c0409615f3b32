//go:build linux

package proxy_test

import (
	"crypto/x509"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/internal/text/atomicfile"
)

func TestSitesAreReloaded(t *testing.T) {
	c := startCluster(t, nil)
	for _, service := range []string{"web", "blog"} {
		c.register(service, "v1", backend(t, nil, respond(service)))
	}
	file := tempFile(t, "sites", "shop.test\n")
	c.env = []string{"DONA_PROXY_FLAGS=--service other --sites " + file}
	p := c.proxy("--service", "web")
	conn := p.send("")
	get := func(host string) string { // on one connection throughout
		fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: %s\r\n\r\n", host)
		return receive(conn)
	}
	change := func(text, host, want string) {
		t.Helper()
		systest.Must(t, atomicfile.Write(file, []byte(text)))
		systest.Until(t, want, func() bool { return get(host) == want })
	}
	equal(t, "an unknown name", get("blog.test"), "200 web")
	change("shop.test\nblog.test blog\n", "Blog.test.:8080", "200 blog")
	equal(t, "a name without a service", get("shop.test"), "200 web")
	equal(t, "an address", get("[::1]:80"), "200 web")

	change("blog.test blog extra\n", "blog.test", "200 blog")
	p.awaitLog("keeping the previous sites")
	equal(t, "after an invalid file", get("blog.test"), "200 blog")
	change("blog.test -\n", "blog.test", "404 unknown host name\n")
}

func (s *acmeSite) awaitCertificate(p *process, name string, other *x509.Certificate) (cert *x509.Certificate) {
	s.t.Helper()
	systest.Eventually(s.t, func() (err error) {
		cert, err = s.visit(p, name)
		if err == nil && cert.Equal(other) {
			return fmt.Errorf("the certificate of %s has not changed", name)
		}
		return err
	})
	return cert
}

func (c *cluster) awaitAlarm(part string) {
	c.t.Helper()
	systest.Eventually(c.t, func() error {
		time.Sleep(300 * time.Millisecond)
		for _, command := range []string{"status", "status web", "store info"} {
			out, err := c.command(strings.Fields(command)...).CombinedOutput()
			if !strings.Contains(string(out), part) {
				return fmt.Errorf("dona %s lacks %q: %w\n%s", command, part, err, out)
			}
		}
		return nil
	})
}

func TestSitesGetCertificates(t *testing.T) {
	long(t)
	s := startACMESite(t, 90*24*time.Hour)
	file := tempFile(t, "sites", "")
	p := s.proxy(append(s.flags, "--sites", file, "--listen", s.https)...)
	first := s.awaitCertificate(p, "shop.test", nil)

	systest.Must(t, atomicfile.Write(file, []byte("www.shop.test\nbad_name.test\n"))) // rejected as a whole
	p.awaitLog("keeping the previous sites")
	systest.Must(t, atomicfile.Write(file, []byte("www.shop.test\n")))
	s.awaitCertificate(p, "www.shop.test", nil)
	equal(t, "the first certificate is kept", s.awaitCertificate(p, "shop.test", nil).Equal(first), true)

	s.stopCA()
	systest.Must(t, atomicfile.Write(file, []byte("shop.test -\nnew.test\n")))
	s.awaitAlarm("the certificate of new.test is missing")
	for _, name := range []string{"shop.test", "www.shop.test"} {
		_, err := s.visit(p, name)
		equal(t, name+" is rejected", err != nil, true)
	}
}

// A stalled machine only makes this test see a later certificate.
func TestFailedRenewalsRaiseAlarms(t *testing.T) {
	long(t)
	s := startACMESite(t, 30*time.Second)
	p := s.proxy(append(s.flags, "--listen", s.https)...)
	s.awaitCertificate(p, "shop.test", nil)
	files, err := filepath.Glob(s.flags[slices.Index(s.flags, "--acme-dir")+1] + "/*/shop.test")
	if err != nil || len(files) != 1 {
		t.Fatalf("the stored certificates are %q: %v", files, err)
	}

	// Like a full disk, this limit fails every write to a file.
	limitFiles := func(size uint64) {
		systest.Must(t, unix.Prlimit(p.pid, unix.RLIMIT_FSIZE, &unix.Rlimit{Cur: size, Max: unix.RLIM_INFINITY}, nil))
	}
	limitFiles(0)
	stored := readFile(files[0])
	s.awaitCertificate(p, "shop.test", s.awaitCertificate(p, "shop.test", nil))
	s.awaitAlarm("the proxy cannot save it")
	equal(t, "the stored certificate", readFile(files[0]), stored)

	s.stopCA()
	limitFiles(unix.RLIM_INFINITY)
	systest.Until(t, "the renewed certificate to be saved", func() bool { return readFile(files[0]) != stored })
	s.awaitAlarm("the proxy cannot renew it")
}
