package dona

import (
	"context"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/backoff"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/internal/cache"
)

const (
	// hostFirst is how long a starting client waits for a silent host before it uses the default
	// cache. It is below firstSnapshot, so that the first request is still served.
	hostFirst = time.Second
	// rotationCheck is how often the default cache looks for a CA rotation, if nothing is saved.
	rotationCheck = time.Minute
)

// diskCache is the directory that the application has set, or else the default one, or neither.
type diskCache struct {
	written *cache.Dir
	private *cache.Private
}

// newDiskCache selects the cache. The default requires an identity, because only its CA tells a
// cluster from the next one at the same address. A development host has no mTLS.
func newDiskCache(o *options, addresses []string) diskCache {
	switch {
	case o.cacheDir != "":
		return diskCache{written: &cache.Dir{Path: o.cacheDir}}
	case o.noCache, o.identity == nil:
		return diskCache{}
	}
	private, err := openDefaultCache(o, addresses)
	if err != nil {
		o.log.Info("no disk cache; a restart will require a host", "error", err)
	}
	return diskCache{private: private}
}

func openDefaultCache(o *options, addresses []string) (*cache.Private, error) {
	base, err := defaultCacheBase()
	if err != nil {
		return nil, err
	}
	id, err := ownID(o.identity)
	if err != nil {
		return nil, err
	}
	// A host also places a caller by its address, and machines can share a home directory.
	machine, err := os.Hostname()
	if err != nil {
		return nil, err
	}
	caller := []string{id.String(), o.callerService, o.callerRegion, o.callerZone, machine}
	key := fmt.Sprintf("%q %q", slices.Sorted(slices.Values(addresses)), caller)
	return cache.OpenPrivate(base, key, func() []*x509.Certificate {
		bundle, err := o.identity.GetX509BundleForTrustDomain(id.TrustDomain())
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

func (d diskCache) enabled() bool { return d.written != nil || d.isDefault() }

func (d diskCache) isDefault() bool { return d.private != nil }

// dir returns nil if nothing can be loaded or saved.
func (d diskCache) dir() *cache.Dir {
	if d.isDefault() {
		return d.private.Dir()
	}
	return d.written
}

func (d diskCache) followRotation(ctx context.Context) {
	for backoff.Sleep(ctx, rotationCheck) == nil {
		d.private.Dir()
	}
}

// diskStart loads from the disk cache at most once. A directory that the application has set is
// loaded immediately. The default one may be weeks old, so it is loaded only if no host responds.
type diskStart struct {
	sync.Mutex        // held while load runs, which may be beside the watch
	load       func() // nil once it has run or been canceled
}

// begin must be called by one of the client's goroutines.
func (d *diskStart) begin(c *Client, load func()) {
	d.load = load
	if !c.cache.isDefault() {
		d.run()
		return
	}
	c.work.Go(func() {
		if backoff.Sleep(c.ctx, hostFirst) == nil {
			d.run()
		}
	})
}

func (d *diskStart) run() {
	d.Lock()
	defer d.Unlock()
	if d.load != nil {
		d.load()
	}
	d.load = nil
}

// cancel is called when a host has responded. It waits for a load that has begun.
func (d *diskStart) cancel() {
	d.Lock()
	defer d.Unlock()
	d.load = nil
}

// hostFailed is called with the error that has ended a watch on h.
func (d *diskStart) hostFailed(c *Client, h *host, err error) {
	switch {
	case status.Code(err) == codes.PermissionDenied: // the cache must not restore access
		d.cancel()
	case !c.another(h):
		d.run()
	}
}
