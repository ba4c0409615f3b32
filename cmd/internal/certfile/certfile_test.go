package certfile

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestReplacementOutsideItsDates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file, start := filepath.Join(t.TempDir(), "pair.pem"), time.Now()
		write := func(from, to time.Duration) {
			public, private, err := ed25519.GenerateKey(nil)
			systest.Must(t, err)
			template := &x509.Certificate{NotBefore: start.Add(from), NotAfter: start.Add(to)}
			cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
			systest.Must(t, err)
			key, err := x509.MarshalPKCS8PrivateKey(private)
			systest.Must(t, err)
			text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)
			systest.Must(t, os.WriteFile(file, text, 0o600))
		}
		write(0, 3*time.Hour)
		c, err := Load(file, file)
		systest.Must(t, err)
		c.KeepValid = true
		for _, from := range []time.Duration{-5 * time.Hour, time.Hour} {
			write(from, from+4*time.Hour)
			if changed, err := c.reload(); changed || err == nil {
				t.Errorf("a certificate that starts in %v was loaded", from)
			}
		}
		time.Sleep(time.Hour)
		if changed, err := c.reload(); !changed || !c.Leaf().NotAfter.Equal(start.Add(5*time.Hour)) {
			t.Errorf("the replacement was not loaded once it was valid: %v", err)
		}
	})
}
