package external

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/image"
)

// InstallAndPin is Install followed by Pin of that version. If from was copied into the plugin
// directory by hand, the installed version replaces it.
func (d *Dir) InstallAndPin(ctx context.Context, run plugins.Run, from string, replace bool) (Installed, error) {
	done, err := d.install(ctx, run, installRequest{from: from, replace: replace, move: true})
	if err != nil {
		return Installed{}, err
	}
	if _, err := d.Pin(ctx, run, PinRequest{Name: done.Name, Version: done.Version}); err != nil {
		return Installed{}, fmt.Errorf("%s %s is installed, but not pinned: %w", done.Name, done.Version, err)
	}
	return done, nil
}

// superseded returns the dropped files that an installation replaces: one that has the name which
// the plugin's directory requires, and with r.move the source. staged is the copy of the source.
func (d *Dir) superseded(r installRequest, name, staged string) (paths []string, err error) {
	occupant := filepath.Join(d.path, name)
	if d.droppedFile(name) == name {
		if !r.replace && !sameContents(occupant, staged) {
			return nil, fmt.Errorf("cannot install %s: %s is a different file that was copied there; delete it or use --replace", r.from, occupant)
		}
		paths = append(paths, occupant)
	}
	source, err := filepath.Abs(r.from)
	if err != nil {
		return nil, err
	}
	entry := filepath.Base(source)
	parent, _ := filepath.EvalSymlinks(filepath.Dir(source)) // empty if it is gone
	if r.move && parent == d.path && d.isDropped(entry) {
		paths = append(paths, filepath.Join(d.path, entry))
	}
	return slices.Compact(paths), nil
}

func sameContents(a, b string) bool {
	sum := func(name string) string {
		if info, err := os.Stat(name); err != nil || !info.Mode().IsRegular() {
			return ""
		}
		f, err := os.Open(name)
		if err != nil {
			return ""
		}
		defer func() { _ = f.Close() }()
		digest, _ := image.Sum(f) // empty after an error
		return digest
	}
	first := sum(a)
	return first != "" && first == sum(b)
}

// setAside hides entries of the directory. finish deletes them if the installation succeeded, and
// otherwise restores them.
func (d *Dir) setAside(paths []string) (finish func(succeeded bool), err error) {
	hidden := map[string]string{}
	finish = func(succeeded bool) {
		for original, aside := range hidden {
			if succeeded {
				_ = os.RemoveAll(aside) // a directory of another user stays, under its hidden name
				continue
			}
			_ = os.Remove(original) // the empty directory of the failed installation, if any
			if err := os.Rename(aside, original); err != nil {
				d.log.Warn("cannot restore a file in the plugin directory", "file", original, "error", err)
			}
		}
	}
	for _, original := range paths {
		aside := filepath.Join(d.path, ".replaced-"+rand.Text())
		if err := os.Rename(original, aside); err != nil {
			finish(false)
			return nil, fmt.Errorf("replace %s: %w", original, err)
		}
		hidden[original] = aside
	}
	return finish, nil
}
