// Package external installs, pins and finds plugins in a directory. The host and proxy-checker
// use it as the catalog for package plugins, and "dona plugin" manages the directory with it.
//
//	DIR/<name>/<version>/<os>_<arch>/<name>
//	DIR/plugins.lock
//
// The lock file pins each plugin's version, kind and digest. An unpinned plugin runs only with
// Options.Unpinned, which selects the newest version for this platform and runs it with
// --describe to find its kind.
//
// A file that was copied to DIR/<name>, or a script's directory with DIR/<name>/<name>, is listed as
// not installed. With Options.Unpinned it runs once it has stopped changing; see also
// Options.Dedicated. Other paths are ignored.
//
// Find returns an immutable copy with the pinned digest (package image). The file must be a
// regular executable whose path stays inside DIR. The file, its parent directories up to DIR
// and the lock must belong to this user or root, and be writable only by their owner. A binary
// is copied alone. A script is copied with its directory, which the digest then covers.
//
// A [Member] keeps a second directory, the [ClusterDir], in step with the cluster's signed pins.
package external

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/lock"
)

// Limits of a directory.
const (
	MaxNames    = 256 // plugins
	MaxVersions = 256 // of one plugin, the newest

	// maxEntries is how much of one folder is looked through, whatever is in it.
	maxEntries = 16_384
)

// Options say where to look and what is known besides.
type Options struct {
	Dir    string       // has to exist
	Logger hclog.Logger // default: none
	// Named are plugins that the configuration names: they are listed also
	// while there is no file, and their kind is not asked of the file.
	Named []plugins.ID
	// Unpinned lets plugins run that the lock does not name: for development.
	Unpinned bool
	// Dedicated means that the directory contains only plugins, so that with Unpinned every
	// executable that is copied there runs. Otherwise it must contain the handshake's cookie.
	Dedicated bool
	// Managed provides the plugins that are not pinned here, and the commands that are
	// not installed here. The host keeps the cluster's plugins in it.
	Managed *Dir
}

// A Dir is a directory of plugins. Its methods may be called concurrently.
type Dir struct {
	path      string
	platform  string
	unpinned  bool
	dedicated bool
	managed   *Dir
	log       hclog.Logger
	named     atomic.Pointer[map[string][]plugins.ID]

	images images
	mu     sync.Mutex
	pins   lastLock
	sums   map[string]sum    // by path, of files and folders
	kinds  map[string]answer // by path, what files said of themselves
	said   map[string]plugins.Kind
	asked  map[string]time.Time // by name, when its file last had the time to answer

	wasManaged map[string]bool   // by name
	drops      map[string]drop   // by name
	ignored    map[string]string // by entry, the reason that was logged
}

var _ plugins.Catalog = (*Dir)(nil)

// Open checks that the directory is one; what is in it is looked at by List.
func Open(o Options) (*Dir, error) {
	dir, err := filepath.Abs(o.Dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return nil, fmt.Errorf("plugin directory %s: %w; create it or choose another", o.Dir, unwrapped(err))
	}
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return nil, fmt.Errorf("plugin directory %s is not a directory: choose another", o.Dir)
	}
	d := &Dir{
		path: dir, platform: Platform, unpinned: o.Unpinned, log: o.Logger, managed: o.Managed, wasManaged: map[string]bool{},
		dedicated: o.Dedicated, drops: map[string]drop{},
		sums: map[string]sum{}, kinds: map[string]answer{}, said: map[string]plugins.Kind{}, asked: map[string]time.Time{},
	}
	if d.log == nil {
		d.log = hclog.NewNullLogger()
	}
	d.SetNamed(o.Named)
	return d, nil
}

// SetNamed replaces [Options.Named].
func (d *Dir) SetNamed(ids []plugins.ID) {
	named := map[string][]plugins.ID{}
	for _, id := range ids {
		named[id.Name] = append(named[id.Name], id)
	}
	d.named.Store(&named)
}

// Platform is that of this program, as the directory and the lock name it.
const Platform = runtime.GOOS + "_" + runtime.GOARCH

// Path is the directory's, absolute and without symbolic links.
func (d *Dir) Path() string { return d.path }

// Close lets go of the copies that are kept for the next start of their plugin. What
// runs from them goes on.
func (d *Dir) Close() error {
	d.images.forget()
	if d.managed != nil {
		return d.managed.Close()
	}
	return nil
}

// List names the plugins that are pinned, with the kind that the lock says, those that
// the configuration names, and those whose file is there: what is not pinned is
// plugins.KindUnknown, so that operators see it and Find can say why it does not run.
// Where it does run, the file says which kind it is; one that cannot be asked has the
// kind of the file before it, and plugins.KindUnknown without one. It takes at most
// five seconds, or 20 with a dropped file: a file whose turn did not come, or for which run is nil, is left out
// until it has answered, unless it was copied in by hand.
func (d *Dir) List(ctx context.Context, run plugins.Run) []plugins.ID {
	all := map[plugins.ID]bool{}
	configured := *d.named.Load()
	for _, named := range configured {
		for _, id := range named {
			all[id] = true
		}
	}
	pinned, _ := d.lastPins() // what is wrong with it, Find says of each
	if d.managed != nil {
		managed, _ := d.managed.lastPins()
		for _, e := range managed.Entries() {
			if _, local := pinned.Entry(e.Name); !local {
				pinned = pinned.With(e)
			}
		}
	}
	d.warnIgnored(pinned)
	for _, e := range pinned.Entries() {
		if configured[e.Name] == nil {
			all[plugins.ID{Kind: plugins.Kind(e.Kind), Name: e.Name}] = true
		}
	}
	others := slices.DeleteFunc(d.names(), func(name string) bool {
		_, ok := pinned.Entry(name)
		return ok || configured[name] != nil
	})
	if d.unpinned {
		for name, kind := range d.kindsOf(ctx, run, others) {
			all[plugins.ID{Kind: kind, Name: name}] = true
		}
	} else {
		for _, name := range others {
			all[plugins.ID{Kind: plugins.KindUnknown, Name: name}] = true
		}
	}
	return slices.SortedFunc(maps.Keys(all), func(a, b plugins.ID) int { return cmp.Compare(a.String(), b.String()) })
}

// names are the entries of DIR that can be plugins: directories with a version for this
// platform, and then dropped files, which never displace those.
func (d *Dir) names() (names []string) {
	var dropped []string
	for _, e := range d.entries(".") {
		if !lock.ValidName(e) {
			d.log.Debug("ignored in the plugin directory: name must be "+lock.NameRule, "entry", e)
			continue
		}
		if d.isListedDrop(e) {
			dropped = append(dropped, e)
			continue
		}
		if _, err := d.newest(e); err != nil {
			d.log.Debug("ignored in the plugin directory", "entry", e, "reason", err)
			continue
		}
		names = append(names, e)
	}
	if names = append(names, dropped...); len(names) > MaxNames {
		d.log.Warn("too many plugins in the plugin directory; ignoring the rest", "entry", names[MaxNames], "allowed", MaxNames)
		return names[:MaxNames]
	}
	return names
}

// entries returns the names in a folder, sorted. A folder that cannot be read has
// none: Find says why.
func (d *Dir) entries(rel string) []string {
	// Without waiting: a pipe could be there.
	f, err := os.OpenFile(filepath.Join(d.path, rel), os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NONBLOCK, 0)
	if err != nil {
		d.log.Debug("cannot read plugin directory entry", "entry", rel, "error", unwrapped(err))
		return nil
	}
	defer func() { _ = f.Close() }()
	names, err := f.Readdirnames(maxEntries + 1)
	if len(names) > maxEntries {
		d.log.Warn("too many entries in the plugin directory, some are ignored", "entry", rel, "allowed", maxEntries)
		names = names[:maxEntries]
	}
	if err != nil && len(names) == 0 {
		d.log.Debug("no usable plugin file in the plugin directory", "entry", rel, "error", err)
	}
	slices.Sort(names)
	return names
}

// newest returns the place below DIR where the newest version of a plugin for
// this platform has its file.
func (d *Dir) newest(name string) (rel string, err error) {
	var versions []lock.Version
	for _, e := range d.entries(name) {
		v, ok := lock.ParseVersion(e)
		if !ok {
			d.log.Debug("ignored in the plugin directory: not a semantic version", "entry", path.Join(name, e))
			continue
		}
		versions = append(versions, v)
	}
	slices.SortFunc(versions, func(v, w lock.Version) int {
		if w.Less(v) {
			return -1
		}
		return 1
	})
	for _, v := range versions[:min(len(versions), MaxVersions)] {
		if info, err := os.Stat(filepath.Join(d.path, name, v.String(), d.platform)); err == nil && info.IsDir() {
			return path.Join(name, v.String(), d.platform, name), nil
		}
		d.log.Debug("ignored in the plugin directory: not for this platform", "entry", path.Join(name, v.String()), "platform", d.platform)
	}
	return "", fmt.Errorf("%s has no <version>/%s/%s: install the plugin for this platform",
		filepath.Join(d.path, name), d.platform, name)
}
