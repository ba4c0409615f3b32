package autotls

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io/fs"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/crypto/acme/autocert"

	"github.com/dodona-project/dodona/internal/process/backoff"
)

const (
	accountKeyName = "acme_account+key" // as in autocert
	saveRetry      = 10 * time.Second
)

// A store is autocert's directory. It keeps in memory what it cannot write, so that a full disk
// loses no certificate while the proxy runs.
type store struct {
	dir autocert.DirCache
	log *slog.Logger

	mu      sync.Mutex
	unsaved map[string]unsavedFile
}

type unsavedFile struct {
	data []byte
	err  error
}

func openStore(ctx context.Context, dir string, log *slog.Logger) (*store, error) {
	s := &store{dir: autocert.DirCache(dir), log: log, unsaved: map[string]unsavedFile{}}
	if err := checkWritable(ctx, s.dir); err != nil {
		return nil, err
	}
	if _, err := s.Get(ctx, accountKeyName); !errors.Is(err, autocert.ErrCacheMiss) {
		return s, nil // an order reports any other error, and the stored certificates still work
	}
	// Otherwise, each of the first orders would create its own account.
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return nil, err
	}
	return s, s.Put(ctx, accountKeyName, pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}))
}

// checkWritable rejects a cache with which every restart would order new certificates. The file
// is empty, so that a full disk does not prevent serving the cached ones.
func checkWritable(ctx context.Context, cache autocert.Cache) error {
	const name = "write+test"
	if err := cache.Put(ctx, name, nil); err != nil {
		return err
	}
	return cache.Delete(ctx, name)
}

// Get implements autocert.Cache.
func (s *store) Get(ctx context.Context, name string) ([]byte, error) {
	s.mu.Lock()
	file, found := s.unsaved[name]
	s.mu.Unlock()
	if found {
		return file.data, nil
	}
	return s.dir.Get(ctx, name)
}

// Put implements autocert.Cache. It never fails.
func (s *store) Put(ctx context.Context, name string, data []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.unsaved, name)
	err := s.dir.Put(ctx, name, data)
	if err == nil {
		return nil
	}
	s.log.Error("cannot write to --acme-dir; keeping the file in memory", "error", err)
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok { // without the name of a temporary file
		err = &fs.PathError{Op: "write to", Path: string(s.dir), Err: pathErr.Err}
	}
	s.unsaved[name] = unsavedFile{data, err}
	return nil
}

// Delete implements autocert.Cache.
func (s *store) Delete(ctx context.Context, name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.unsaved, name)
	return s.dir.Delete(ctx, name)
}

func (s *store) writeError(name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unsaved[name].err
}

// keepSaving repeats the failed writes until ctx ends.
func (s *store) keepSaving(ctx context.Context) {
	for backoff.Sleep(ctx, saveRetry) == nil {
		s.mu.Lock()
		for name, file := range s.unsaved {
			if s.dir.Put(ctx, name, file.data) == nil {
				delete(s.unsaved, name)
			}
		}
		s.mu.Unlock()
	}
}

// certificate returns nil unless a certificate that is now valid for the name is stored.
func (s *store) certificate(name string) *tls.Certificate {
	data, err := s.Get(context.Background(), name)
	if err != nil {
		return nil
	}
	cert, err := tls.X509KeyPair(data, data)
	if err != nil {
		s.log.Warn("ignoring an invalid certificate in --acme-dir", "domain", name, "error", err)
		return nil
	}
	if time.Now().After(cert.Leaf.NotAfter) || cert.Leaf.VerifyHostname(name) != nil {
		return nil
	}
	return &cert
}
