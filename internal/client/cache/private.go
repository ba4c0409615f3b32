package cache

import (
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
)

// Private is the default cache: one directory for each key and set of CAs. It is safe for
// concurrent use.
type Private struct {
	parent, key string
	authorities func() []*x509.Certificate

	mu    sync.Mutex
	known []string // the fingerprints of the CAs that name the directory, sorted
}

// OpenPrivate creates the directory below base, and fails unless it is private and writable.
// authorities returns the current trust bundle.
func OpenPrivate(base, key string, authorities func() []*x509.Certificate) (*Private, error) {
	if !filepath.IsAbs(base) {
		return nil, fmt.Errorf("cache directory %s is not an absolute path", base)
	}
	// The names of trust domains, which are in the same parent, cannot begin with a dot.
	p := &Private{parent: filepath.Join(base, "dona", ".callers"), key: key, authorities: authorities}
	if p.known = fingerprints(authorities()); len(p.known) == 0 {
		return nil, errors.New("the identity has no trust bundle")
	}
	// Not MkdirAll, with which root would create a home directory such as /nonexistent.
	if err := os.Mkdir(base, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	dir := p.path(p.known)
	for _, name := range []string{filepath.Dir(p.parent), p.parent, dir} {
		if err := makeOwn(name); err != nil {
			return nil, err
		}
	}
	probe, err := os.CreateTemp(dir, ".writable-*")
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return p, nil // or its files would outlast the rules that this process learns
	}
	if err != nil {
		return nil, err
	}
	if err := errors.Join(probe.Close(), os.Remove(probe.Name())); err != nil {
		return nil, err
	}
	return p, nil
}

// makeOwn creates a directory, or checks that no other user can replace the entries of an existing one.
func makeOwn(dir string) error {
	if err := os.Mkdir(dir, 0o700); !errors.Is(err, fs.ErrExist) {
		return err
	}
	info, err := os.Lstat(dir)
	if err != nil {
		return err
	}
	if !info.IsDir() {
		return fmt.Errorf("%s is not a directory", dir)
	}
	if err := owned(info); err != nil {
		return fmt.Errorf("%s %w", dir, err)
	}
	return nil
}

// Dir returns the directory, which it renames after a step of a CA rotation. Each step keeps one
// of the CAs. A bundle without any of them may be that of another cluster, so Dir then returns nil.
func (p *Private) Dir() *Dir {
	p.mu.Lock()
	defer p.mu.Unlock()
	current := fingerprints(p.authorities())
	if !slices.ContainsFunc(current, func(ca string) bool { return slices.Contains(p.known, ca) }) {
		return nil
	}
	if !slices.Equal(current, p.known) {
		_ = os.Rename(p.path(p.known), p.path(current)) // another process may have been first
		p.known = current
	}
	return &Dir{Path: p.path(current), LastWins: true}
}

func (p *Private) path(authorities []string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q", p.key, authorities))
	return filepath.Join(p.parent, fmt.Sprintf("%x", sum[:16]))
}

func fingerprints(authorities []*x509.Certificate) (all []string) {
	for _, ca := range authorities {
		all = append(all, fmt.Sprintf("%x", sha256.Sum256(ca.Raw)))
	}
	slices.Sort(all)
	return all
}
