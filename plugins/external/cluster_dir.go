package external

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/text/line"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/lock"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	artifactsDir = "_artifacts"
	manifestsDir = "_manifests"
	stageDir     = "_stage"
)

// A ClusterDir holds the cluster plugins of one member. A nil ClusterDir trusts nothing and is
// empty. It is an ordinary plugin directory with two additions:
//
//	DIR/_artifacts/<SHA-256>        artifacts, as uploaded
//	DIR/_manifests/<name>@<hash>    the signed manifest that authorizes an installed plugin
type ClusterDir struct {
	catalog *Dir
	keys    atomic.Pointer[[]ed25519.PublicKey]
	log     hclog.Logger
	pruning sync.RWMutex // keeps prune from deleting an artifact that Upload reports as present
}

// OpenCluster creates the directory and removes the plugins that none of keys has signed. Without
// keys it returns nil.
func OpenCluster(path string, keys []ed25519.PublicKey, log hclog.Logger) (d *ClusterDir, err error) {
	if len(keys) == 0 {
		return nil, nil
	}
	d = &ClusterDir{log: log}
	d.keys.Store(&keys)
	if err := cmp.Or(os.MkdirAll(filepath.Join(path, artifactsDir), 0o700), os.MkdirAll(filepath.Join(path, manifestsDir), 0o700)); err != nil {
		return nil, err
	}
	if d.catalog, err = Open(Options{Dir: path, Logger: log}); err != nil {
		return nil, err
	}
	// Nothing runs from an unreadable directory, and the Member reports the error.
	_, _ = d.installed(context.Background(), func(plugins.ID) {})
	return d, nil
}

// Catalog returns the installed plugins, for the supervisor.
func (d *ClusterDir) Catalog() *Dir {
	if d == nil {
		return nil
	}
	return d.catalog
}

// SetKeys replaces the trusted keys. Within seconds, the Member stops the plugins that none of
// them has signed. Their artifacts are kept while they are pinned.
func (d *ClusterDir) SetKeys(keys []ed25519.PublicKey) {
	if d != nil {
		d.keys.Store(&keys)
	}
}

// Verify returns the manifest of a plugin if a trusted key has signed it.
func (d *ClusterDir) Verify(p *donav1.SignedPlugin) (*donav1.PluginManifest, error) {
	if d != nil {
		return lock.VerifyManifest(p, *d.keys.Load())
	}
	_, err := lock.VerifyManifest(p, nil)
	return nil, fmt.Errorf("%w (cluster plugins are off; adding the first key requires a restart)", err)
}

// Untrusted describes the pinned plugins that do not run because their key is not trusted, or
// returns "".
func (d *ClusterDir) Untrusted(pins []*donav1.PluginPin) string {
	var names []string
	for _, pin := range pins {
		if _, err := d.Verify(pin.Current); errors.Is(err, lock.ErrUntrusted) {
			names = append(names, pin.Name+" (key "+lock.KeyID(pin.Current.PublicKey)+")")
		}
	}
	if len(names) == 0 {
		return ""
	}
	return line.Of("stopped until their key is in plugins.signing_keys_file: "+strings.Join(names, ", "), maxDetail)
}

func (d *ClusterDir) path(elem ...string) string {
	return filepath.Join(d.catalog.Path(), filepath.Join(elem...))
}

// An installation is a plugin or command that is pinned in the directory.
type installation struct {
	id           plugins.ID
	manifestFile string
	plugin       *donav1.SignedPlugin
	version      string
}

// manifestFile names a manifest after the local pin that it authorizes, so that it can be
// written before that pin and is never mistaken for another's.
func (d *ClusterDir) manifestFile(name string, pin any) string {
	text, _ := json.Marshal(pin) // plain data
	return d.path(manifestsDir, fmt.Sprintf("%s@%x", name, sha256.Sum256(text)))
}

// installed lists the trusted installations by name. It removes the others, and calls
// removed for each.
func (d *ClusterDir) installed(ctx context.Context, removed func(plugins.ID)) (map[string]installation, error) {
	if d == nil {
		return nil, nil
	}
	pins, err := d.catalog.Pins()
	if err != nil {
		return nil, err
	}
	var all []installation
	for _, e := range pins.Entries() {
		all = append(all, installation{id: plugins.ID{Kind: plugins.Kind(e.Kind), Name: e.Name}, manifestFile: d.manifestFile(e.Name, e)})
	}
	for _, name := range d.catalog.Commands() {
		if c, err := d.catalog.Command(name); err == nil {
			all = append(all, installation{id: plugins.ID{Kind: lock.KindCommand, Name: name}, manifestFile: d.manifestFile(name, c)})
		}
	}
	trusted := map[string]installation{}
	for _, in := range all {
		data, readErr := os.ReadFile(in.manifestFile)
		if readErr != nil && !errors.Is(readErr, fs.ErrNotExist) {
			err = readErr
			continue
		}
		in.plugin = new(donav1.SignedPlugin)
		_ = proto.Unmarshal(data, in.plugin) // a corrupt one fails verification
		if m, invalid := d.Verify(in.plugin); invalid != nil {
			d.log.Warn("stopping an untrusted cluster plugin", "plugin", in.id.String(), "reason", invalid)
			err = cmp.Or(err, d.remove(ctx, in))
			removed(in.id)
		} else {
			in.version = m.Version
			trusted[in.id.Name] = in
		}
	}
	return trusted, err
}

func (d *ClusterDir) remove(ctx context.Context, in installation) error {
	command := in.id.Kind == lock.KindCommand
	if !command { // first, so that it cannot run even if the disk is too full to write the lock
		if err := os.RemoveAll(d.path(in.id.Name)); err != nil {
			return err
		}
	}
	if err := d.catalog.Remove(ctx, in.id.Name, command); err != nil {
		return err
	}
	return os.RemoveAll(in.manifestFile)
}
