// Package svidfile loads an X.509-SVID from files and reloads it when they change. Applications
// pass a [Source] to dona.WithIdentity; the host and the CLI use it too. The files can come
// from dona-host init, dona svid or any other SPIFFE issuer:
//
//	cert.pem    the SVID, followed by any intermediate certificates
//	key.pem     its private key (PKCS#8, SEC 1 or PKCS#1), writable only by its owner
//	bundle.pem  the CA certificates of the trust domain
//
// A change takes effect only when the three files are valid together and have the same SPIFFE
// ID as before. You can therefore replace them one at a time, preferably by renaming.
package svidfile

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/pem"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"github.com/dodona-project/dodona/internal/process/polling"
	"github.com/dodona-project/dodona/internal/svid"
	"github.com/dodona-project/dodona/internal/text/secretfile"
)

// Names of the files in an identity's directory.
const (
	CertFile   = "cert.pem"
	KeyFile    = "key.pem"
	BundleFile = "bundle.pem"
)

const (
	maxFile        = 1 << 20 // bytes of one file
	maxAuthorities = 100     // of one bundle
	defaultEvery   = time.Second

	maxReads   = 10                     // of invalid files that keep changing, at startup
	rereadWait = 100 * time.Millisecond // for a writer to replace the remaining files
)

// Options configures a [Source]. The callbacks are optional and run on the polling goroutine.
type Options struct {
	Every    time.Duration // polling interval; 0 = 1 s
	Failed   func(error)   // called when a reload fails, unless the error is the same as last time
	Replaced func()        // called after each successful reload

	// AllowExpired lets Open accept an SVID that has expired. A reload never does.
	AllowExpired bool
}

// Source provides the latest valid SVID and trust bundle from files. It implements go-spiffe's
// x509svid.Source and x509bundle.Source, and is safe for concurrent use.
type Source struct {
	at      places
	options Options
	current atomic.Pointer[identity]
	seen    [sha256.Size]byte // of the files at the last look; the watcher's alone

	cancel context.CancelFunc
	work   sync.WaitGroup
}

type identity struct {
	svid   *x509svid.SVID
	bundle *x509bundle.Bundle
}

var (
	_ x509svid.Source   = (*Source)(nil)
	_ x509bundle.Source = (*Source)(nil)
)

// Open loads the identity in dir and polls for changes until you call Close. An error names the
// invalid file and the cause, but never includes key material.
func Open(dir string, o Options) (*Source, error) {
	return open(places{dir, [3]string{CertFile, KeyFile, BundleFile}}, o)
}

// OpenFiles is like [Open], but takes the path of each file.
func OpenFiles(cert, key, bundle string, o Options) (*Source, error) {
	return open(places{"", [3]string{cert, key, bundle}}, o)
}

func open(at places, o Options) (*Source, error) {
	if o.Every <= 0 {
		o.Every = defaultEvery
	}
	s := &Source{at: at, options: o}
	now, seen, err := at.load(o.AllowExpired)
	if err != nil {
		return nil, fmt.Errorf("identity: %w", err)
	}
	s.current.Store(now)
	s.seen = seen
	ctx, cancel := context.WithCancel(context.Background())
	s.cancel = cancel
	s.work.Go(func() { s.watch(ctx) })
	return s, nil
}

// Close stops polling. The current identity remains usable.
func (s *Source) Close() error {
	s.cancel()
	s.work.Wait()
	return nil
}

// ID returns the SPIFFE ID.
func (s *Source) ID() spiffeid.ID { return s.current.Load().svid.ID }

// GetX509SVID returns the current SVID, even if it has since expired. It never fails.
func (s *Source) GetX509SVID() (*x509svid.SVID, error) { return s.current.Load().svid, nil }

// GetX509BundleForTrustDomain returns the current bundle, or an error for another trust domain.
func (s *Source) GetX509BundleForTrustDomain(domain spiffeid.TrustDomain) (*x509bundle.Bundle, error) {
	return s.current.Load().bundle.GetX509BundleForTrustDomain(domain)
}

func (s *Source) watch(ctx context.Context) {
	var said string
	var files stamps
	for {
		select {
		case <-ctx.Done():
			return
		case <-polling.Next(s.options.Every):
		}
		if files.unchanged(s.at) && said == "" {
			continue
		}
		err := s.look()
		switch {
		case err == nil:
			said = ""
		case err.Error() != said:
			said = err.Error()
			if s.options.Failed != nil {
				s.options.Failed(err)
			}
		}
	}
}

// look takes what is in the files now, if it is new and holds.
func (s *Source) look() error {
	f, seen, err := s.at.read()
	if err != nil {
		return err
	}
	if seen == s.seen {
		return nil
	}
	now, err := f.identity(time.Now(), false)
	if err != nil {
		return s.at.in(err)
	}
	if was := s.ID(); now.svid.ID != was {
		return s.at.in(fmt.Errorf("%s contains %s instead of %s; the identity cannot change while in use", s.at.names[0], now.svid.ID, was))
	}
	s.current.Store(now)
	s.seen = seen
	if s.options.Replaced != nil {
		s.options.Replaced()
	}
	return nil
}

// places is where the three files are: the certificate, the key and the bundle.
type places struct {
	dir   string // empty = each name is a whole path
	names [3]string
}

// in says in which directory it is that something does not hold.
func (p places) in(err error) error {
	if p.dir == "" {
		return err
	}
	return fmt.Errorf("%s: %w", p.dir, err)
}

// load returns the first identity, and the checksum of its files. A renewal replaces the files one
// at a time, so invalid files are an error only if they are the same a moment later.
func (p places) load(allowExpired bool) (*identity, [sha256.Size]byte, error) {
	var previous [sha256.Size]byte
	for reads := 1; ; reads++ {
		f, checksum, err := p.read()
		if err != nil {
			return nil, checksum, err
		}
		loaded, err := f.identity(time.Now(), allowExpired)
		if err != nil {
			loaded = p.interrupted(allowExpired)
		}
		if loaded != nil {
			return loaded, checksum, nil
		}
		if checksum == previous || reads == maxReads {
			return nil, checksum, p.in(err)
		}
		previous = checksum
		<-time.After(rereadWait)
	}
}

// interrupted returns the identity that a writer was saving when it was killed, or nil.
func (p places) interrupted(allowExpired bool) *identity {
	p.names[0] = filepath.Join(filepath.Dir(p.names[0]), svid.StagedCertFile)
	f, _, err := p.read()
	if err != nil {
		return nil
	}
	staged, _ := f.identity(time.Now(), allowExpired)
	return staged
}

// files is what the three files hold.
type files struct {
	names             [3]string
	cert, key, bundle []byte
}

func (p places) read() (f files, seen [sha256.Size]byte, err error) {
	f.names = p.names
	sum := sha256.New()
	for i, into := range []*[]byte{&f.cert, &f.key, &f.bundle} {
		path, read := filepath.Join(p.dir, p.names[i]), secretfile.ReadPublic
		if into == &f.key {
			read = secretfile.ReadKey
		}
		if err := secretfile.CheckParent(path); err != nil {
			return f, seen, err
		}
		if *into, err = read(path, maxFile); err != nil {
			return f, seen, err
		}
		part := sha256.Sum256(*into)
		sum.Write(part[:])
	}
	return f, [sha256.Size]byte(sum.Sum(nil)), nil
}

// identity parses the files and holds them against each other.
func (f files) identity(now time.Time, allowExpired bool) (*identity, error) {
	for _, file := range []struct {
		name string
		data []byte
		is   func(blockType string) bool
		most int
		what string
	}{
		{f.names[0], f.cert, certificate, 10, "certificates"},
		{f.names[1], f.key, key, 1, "private key"},
		{f.names[2], f.bundle, certificate, maxAuthorities, "certificates"},
	} {
		if err := blocks(file.data, file.is, file.most, file.what); err != nil {
			return nil, fmt.Errorf("%s %w", file.name, err)
		}
	}
	svid, err := x509svid.Parse(f.cert, svid.ToPKCS8(f.key))
	if err != nil {
		return nil, fmt.Errorf("%s and %s are not a valid SVID: %w", f.names[0], f.names[1], plain(err))
	}
	if end := svid.Certificates[0].NotAfter; now.After(end) && allowExpired {
		now = end
	} else if now.After(end) {
		how := "with dona svid issue and a token, or from its issuer"
		if name, ok := strings.CutPrefix(svid.ID.Path(), "/admin/"); ok {
			how = "with \"dona-host operator DIR --name " + name + "\" on a host's machine, " + how
		}
		return nil, fmt.Errorf("%s expired at %s; obtain a new one %s", f.names[0], end.UTC().Format(time.RFC3339), how)
	}
	bundle, err := x509bundle.Parse(svid.ID.TrustDomain(), f.bundle)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.names[2], plain(err))
	}
	if _, _, err := x509svid.Verify(svid.Certificates, bundle, x509svid.WithTime(now)); err != nil {
		return nil, fmt.Errorf("%s fails verification against %s: %w", f.names[0], f.names[2], plain(err))
	}
	return &identity{svid, bundle}, nil
}

func certificate(blockType string) bool { return blockType == "CERTIFICATE" }
func key(blockType string) bool         { return strings.HasSuffix(blockType, "PRIVATE KEY") }

// blocks demands PEM of one kind, at most so many blocks of it, and nothing else.
func blocks(data []byte, is func(string) bool, most int, what string) error {
	if len(bytes.TrimSpace(data)) == 0 {
		return errors.New("is empty")
	}
	n := 0
	for rest := data; ; {
		var block *pem.Block
		block, rest = pem.Decode(rest)
		switch {
		case block == nil && n == 0:
			return errors.New("is not PEM; convert DER with openssl x509 or openssl pkey -inform der")
		case block == nil && len(bytes.TrimSpace(rest)) > 0:
			return errors.New("has trailing data after its last PEM block")
		case block == nil:
			return nil
		case block.Type == "ENCRYPTED PRIVATE KEY" || block.Headers["DEK-Info"] != "":
			return errors.New("is encrypted; decrypt it with openssl pkey")
		case block.Type == "EC PARAMETERS" && is("EC PRIVATE KEY"): // written by openssl ecparam -genkey
			continue
		case !is(block.Type):
			return fmt.Errorf("has a block %.40q; only %s blocks are allowed", block.Type, what)
		}
		if n++; n > most {
			return fmt.Errorf("has more than %d %s", most, what)
		}
	}
}

// plain is go-spiffe's error without the names of its packages.
func plain(err error) error {
	text := err.Error()
	for _, prefix := range []string{"x509svid: ", "x509bundle: ", "pemutil: "} {
		text = strings.ReplaceAll(text, prefix, "")
	}
	return errors.New(text)
}
