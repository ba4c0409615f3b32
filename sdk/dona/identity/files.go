package identity

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/dodona-project/dodona/internal/svid"
	"github.com/dodona-project/dodona/internal/text/atomicfile"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

// lockWait is how long Save waits for another writer before it assumes a crash.
const lockWait = 2 * time.Second

// Save writes an SVID into a directory, as svidfile reads it, for its owner only. It
// creates the directory. If a write fails, the previous identity stays intact. The files
// are replaced one by one, so a concurrent reader may briefly see a mismatched pair.
func Save(dir string, s *SVID) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	key, err := x509.MarshalPKCS8PrivateKey(s.X509.PrivateKey)
	if err != nil {
		return err
	}
	var certs, bundle []byte
	for _, c := range s.X509.Certificates {
		certs = append(certs, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	for _, c := range s.Bundle.X509Authorities() {
		bundle = append(bundle, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	unlock, err := lock(dir)
	if err != nil {
		return err
	}
	defer unlock()
	files := []struct {
		name, staged string
		text         []byte
	}{
		{svidfile.BundleFile, ".bundle.pem.next", bundle},
		{svidfile.KeyFile, ".key.pem.next", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})},
		{svidfile.CertFile, svid.StagedCertFile, certs},
	}
	for _, f := range files {
		if err := atomicfile.Write(filepath.Join(dir, f.staged), f.text); err != nil {
			return err
		}
		keepAccess(filepath.Join(dir, f.name), filepath.Join(dir, f.staged))
	}
	for _, f := range files {
		if err := os.Rename(filepath.Join(dir, f.staged), filepath.Join(dir, f.name)); err != nil {
			return err
		}
	}
	if d, err := os.Open(dir); err == nil {
		_ = d.Sync() // not all file systems support it
		_ = d.Close()
	}
	return nil
}

// lock prevents processes that share dir from leaving one's key next to another's
// certificate.
func lock(dir string) (unlock func(), err error) {
	name := filepath.Join(dir, ".renewing")
	for deadline := time.Now().Add(lockWait); ; <-time.After(20 * time.Millisecond) {
		err := os.Mkdir(name, 0o700)
		held := errors.Is(err, fs.ErrExist)
		if err == nil || held && time.Now().After(deadline) {
			return func() { _ = os.Remove(name) }, nil
		}
		if !held {
			return nil, err
		}
	}
}

// openDir starts watching Config.Dir, unless it does already.
func (r *Rotating) openDir() (err error) {
	if r.files == nil {
		r.files, err = svidfile.Open(r.config.Dir, svidfile.Options{
			AllowExpired: true,
			Failed: func(err error) {
				r.config.Log.Warn("invalid identity files; keeping the previous identity", "error", err)
			},
		})
	}
	return err
}

func (r *Rotating) closeDir() {
	if r.files != nil {
		_ = r.files.Close()
		r.files = nil
	}
}

// loadDir starts with the SVID in Config.Dir, which may have expired.
func (r *Rotating) loadDir() error {
	if err := r.openDir(); err != nil {
		return err
	}
	s := r.changedOnDisk()
	if err := r.meant(s); err != nil {
		r.closeDir() // a watcher accepts no other identity
		return err
	}
	r.now.Store(s)
	return nil
}

// changedOnDisk returns the SVID in Config.Dir if it is new since the last call, or nil.
func (r *Rotating) changedOnDisk() *SVID {
	own, _ := r.files.GetX509SVID() // never fails
	bundle, err := r.files.GetX509BundleForTrustDomain(own.ID.TrustDomain())
	if own == r.onDisk || err != nil {
		return nil
	}
	r.onDisk = own
	s := &SVID{X509: own, Bundle: bundle, got: time.Now()}
	if issued := own.Certificates[0].NotBefore.Add(svid.Backdate); issued.Before(s.got) {
		s.got = issued
	}
	return s
}

// syncDir picks up an SVID that another program has saved, and retries a failed save.
func (r *Rotating) syncDir() {
	if r.config.Dir == "" {
		return
	}
	if current := r.now.Load(); r.openDir() == nil {
		saved := r.changedOnDisk()
		switch {
		case saved == nil, saved.ID() != current.ID(), saved.expired():
		case saved.X509.Certificates[0].Equal(current.X509.Certificates[0]) && saved.Bundle.Equal(current.Bundle):
		case r.unsaved && saved.Expires().Before(current.Expires()):
		default:
			r.unsaved = false
			r.publish(saved)
			r.config.Log.Info("identity reloaded")
		}
	}
	if r.unsaved && Save(r.config.Dir, r.now.Load()) == nil {
		r.unsaved = false
		r.config.Log.Info("saved the SVID to disk", "dir", r.config.Dir)
	}
}
