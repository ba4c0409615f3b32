// Package managed keeps a host or checker in step with the cluster's plugin pins: it fetches,
// verifies, tries and installs signed plugins, and reports the results. The host and
// proxy-checker each run one Member. It is not an API for applications.
//
// The directory is an ordinary plugin directory (package external), with two additions:
//
//	DIR/_artifacts/<SHA-256>        artifacts, as uploaded
//	DIR/_manifests/<name>@<hash>    the signed manifest that authorizes an installed plugin
package managed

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
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/external"
	"github.com/dodona-project/dodona/plugins/signed"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	artifactsDir = "_artifacts"
	manifestsDir = "_manifests"
	stageDir     = "_stage"
)

// A Dir holds the cluster plugins of one member. A nil Dir trusts nothing and is empty.
type Dir struct {
	catalog *external.Dir
	keys    atomic.Pointer[[]ed25519.PublicKey]
	log     hclog.Logger
}

// Open creates the directory and removes the plugins that none of keys has signed. Without
// keys it returns nil.
func Open(path string, keys []ed25519.PublicKey, log hclog.Logger) (d *Dir, err error) {
	if len(keys) == 0 {
		return nil, nil
	}
	d = &Dir{log: log}
	d.keys.Store(&keys)
	if err := cmp.Or(os.MkdirAll(filepath.Join(path, artifactsDir), 0o700), os.MkdirAll(filepath.Join(path, manifestsDir), 0o700)); err != nil {
		return nil, err
	}
	if d.catalog, err = external.Open(external.Options{Dir: path, Logger: log}); err != nil {
		return nil, err
	}
	// Nothing runs from an unreadable directory, and the Member reports the error.
	_, _ = d.installed(context.Background(), func(plugins.ID) {})
	return d, nil
}

// Catalog returns the installed plugins, for the supervisor.
func (d *Dir) Catalog() *external.Dir {
	if d == nil {
		return nil
	}
	return d.catalog
}

// SetKeys replaces the trusted keys. Within seconds, the Member stops and removes the
// plugins that none of them has signed.
func (d *Dir) SetKeys(keys []ed25519.PublicKey) {
	if d != nil {
		d.keys.Store(&keys)
	}
}

// Verify returns the manifest of a plugin if a trusted key has signed it.
func (d *Dir) Verify(p *donav1.SignedPlugin) (*donav1.PluginManifest, error) {
	if d != nil {
		return signed.Verify(p, *d.keys.Load())
	}
	_, err := signed.Verify(p, nil)
	return nil, fmt.Errorf("%w (cluster plugins are off; adding the first key requires a restart)", err)
}

func (d *Dir) path(elem ...string) string {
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
func (d *Dir) manifestFile(name string, pin any) string {
	text, _ := json.Marshal(pin) // plain data
	return d.path(manifestsDir, fmt.Sprintf("%s@%x", name, sha256.Sum256(text)))
}

// installed lists the trusted installations by name. It removes the others, and calls
// removed for each.
func (d *Dir) installed(ctx context.Context, removed func(plugins.ID)) (map[string]installation, error) {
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
			all = append(all, installation{id: plugins.ID{Kind: signed.KindCommand, Name: name}, manifestFile: d.manifestFile(name, c)})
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
			d.log.Warn("removing an untrusted cluster plugin", "plugin", in.id.String(), "reason", invalid)
			err = cmp.Or(err, d.remove(ctx, in))
			removed(in.id)
		} else {
			in.version = m.Version
			trusted[in.id.Name] = in
		}
	}
	return trusted, err
}

func (d *Dir) remove(ctx context.Context, in installation) error {
	command := in.id.Kind == signed.KindCommand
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
