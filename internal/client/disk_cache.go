package client

import (
	"context"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/dodona-project/dodona/internal/client/cache"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

// rotationCheck is how often the default cache looks for a CA rotation, if nothing is saved.
const rotationCheck = time.Minute

// diskCache is the directory that the application has set, or else the default one, or neither.
type diskCache struct {
	written string
	private *cache.Private
	region  string
}

// newDiskCache selects the cache. The default requires an identity, because only its CA tells a
// cluster from the next one at the same address. A development host has no mTLS.
func newDiskCache(o *Options, addresses []string) diskCache {
	switch {
	case o.CacheDir != "":
		return diskCache{written: o.CacheDir, region: o.CallerRegion}
	case o.NoCache, o.Identity == nil:
		return diskCache{}
	}
	private, err := openDefaultCache(o, addresses)
	if err != nil {
		o.Log.Info("no disk cache; a restart will require a host", "error", err)
	}
	return diskCache{private: private, region: o.CallerRegion}
}

func openDefaultCache(o *Options, addresses []string) (*cache.Private, error) {
	base, err := defaultCacheBase()
	if err != nil {
		return nil, err
	}
	id, err := ownID(o.Identity)
	if err != nil {
		return nil, err
	}
	// A host also places a caller by its address, and machines can share a home directory.
	machine, err := os.Hostname()
	if err != nil {
		return nil, err
	}
	caller := []string{id.String(), o.CallerService, o.CallerRegion, o.CallerZone, machine}
	key := fmt.Sprintf("%q %q", slices.Sorted(slices.Values(addresses)), caller)
	return cache.OpenPrivate(base, key, func() []*x509.Certificate {
		bundle, err := o.Identity.GetX509BundleForTrustDomain(id.TrustDomain())
		if err != nil {
			return nil
		}
		return bundle.X509Authorities()
	})
}

// defaultCacheBase prefers the CacheDirectory of a systemd service, which often has no home.
func defaultCacheBase() (string, error) {
	if dirs := filepath.SplitList(os.Getenv("CACHE_DIRECTORY")); len(dirs) > 0 {
		return dirs[0], nil
	}
	return userCacheDir()
}

func userCacheDir() (dir string, err error) {
	if dir = os.Getenv("XDG_CACHE_HOME"); dir != "" {
		return dir, nil
	}
	return os.UserCacheDir()
}

// ownID also returns the ID of an SVID that has expired during an outage of the hosts.
func ownID(source identity.Source) (spiffeid.ID, error) {
	type rotating interface {
		Current() (*identity.SVID, <-chan struct{})
	}
	if r, ok := source.(rotating); ok {
		svid, _ := r.Current()
		return svid.ID(), nil
	}
	svid, err := source.GetX509SVID()
	if err != nil {
		return spiffeid.ID{}, err
	}
	return svid.ID, nil
}

func (d diskCache) enabled() bool { return d.written != "" || d.isDefault() }

func (d diskCache) isDefault() bool { return d.private != nil }

// dir returns a value that the caller may change, or nil if nothing can be loaded or saved.
func (d diskCache) dir() *cache.Dir {
	if d.isDefault() {
		dir := d.private.Dir()
		if dir != nil {
			dir.Region = d.region
		}
		return dir
	}
	if d.written == "" {
		return nil
	}
	return &cache.Dir{Path: d.written, Region: d.region}
}

// unsent returns the place for this caller's unsent reports, or nil. The hosts accept them only from
// the same service, and place them by the region.
func (d diskCache) unsent(o *Options) *cache.Unsent {
	dir := d.dir()
	if dir == nil {
		return nil
	}
	caller := o.CallerService
	if caller == "" && o.Identity != nil {
		id, _ := ownID(o.Identity)
		caller = id.String()
	}
	return dir.Unsent(fmt.Sprintf("%q %q %t", caller, o.CallerRegion, o.Identity != nil))
}

func (d diskCache) followRotation(ctx context.Context) {
	for backoff.Sleep(ctx, rotationCheck) == nil {
		d.private.Dir()
	}
}
