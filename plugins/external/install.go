package external

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/image"
	"github.com/dodona-project/dodona/plugins/lock"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

type pluginKind = pluginv1.Kind

// Installed is where Install put a plugin.
type Installed struct {
	Name, Version, Kind string
	Platform            string
	Path                string // of its file
	Digest              string
	There               bool // it was there already, with the same bytes
}

// Install copies a plugin into the directory, where its name, version and this
// platform say that it belongs. from is its program or script, or a folder with a
// script of the folder's name in it and what that needs. A copy of it is run, with
// --describe, to ask what it is. Other bytes under a version that is there are
// refused, unless replace says that they take its place. The same applies to a file that
// was copied to DIR/<name>. It does not pin.
func (d *Dir) Install(ctx context.Context, run plugins.Run, from string, replace bool) (Installed, error) {
	return d.install(ctx, run, installRequest{from: from, replace: replace})
}

// InstallAs is Install for a plugin that must have the given name and version. A program
// for another platform is installed for that platform without being run, so its Kind is empty.
func (d *Dir) InstallAs(ctx context.Context, run plugins.Run, from, name, version string, replace bool) (Installed, error) {
	if err := checkVersioned(name, version); err != nil {
		return Installed{}, err
	}
	return d.install(ctx, run, installRequest{from: from, as: Installed{Name: name, Version: version}, replace: replace})
}

type installRequest struct {
	from    string
	as      Installed // the required name and version, if any
	replace bool
	move    bool // delete from if it is a dropped file
}

func (d *Dir) install(ctx context.Context, run plugins.Run, r installRequest) (_ Installed, err error) {
	from, as := r.from, r.as
	if _, err := d.Pins(); err != nil {
		return Installed{}, err
	}
	stage, err := d.stage(ctx)
	if err != nil {
		return Installed{}, err
	}
	defer stage.remove()
	entry, err := copyIn(from, filepath.Join(stage.path, "new"))
	if err != nil {
		return Installed{}, err
	}
	copied := path.Join(filepath.Base(stage.path), "new")
	platform, foreign := d.platform, d.foreignPlatform(filepath.Join(d.path, copied, entry))
	if foreign != "" && as.Name != "" {
		platform = foreign
	}
	reported, digest, err := d.examine(ctx, run, path.Join(copied, entry), platform)
	if err != nil {
		if foreign != "" && as.Name == "" {
			err = fmt.Errorf("%w; it is built for %s, so specify --as NAME@VERSION", err, foreign)
		}
		// The copy is gone when somebody reads this.
		words := strings.ReplaceAll(err.Error(), filepath.Join(stage.path, "new", entry), where(from, entry))
		return Installed{}, fmt.Errorf("cannot install %s: %s", from, strings.ReplaceAll(words, filepath.Join(stage.path, "new"), from))
	}
	said := cmp.Or(reported, &said{Name: as.Name, Version: as.Version})
	kind, known := plugins.KindOf(said.Kind)
	_, version := lock.ParseVersion(said.Version)
	switch {
	case !lock.ValidName(said.Name):
		return Installed{}, fmt.Errorf("%s reports the name %.80q: must be %s", from, said.Name, lock.NameRule)
	case !version:
		return Installed{}, fmt.Errorf("%s has version %.80q: must be a semantic version, such as 1.2.0", from, said.Version)
	case as.Name != "" && (said.Name != as.Name || said.Version != as.Version):
		return Installed{}, fmt.Errorf("%s reports %s@%s: expected %s@%s", from, said.Name, said.Version, as.Name, as.Version)
	case reported == nil:
		kind = ""
	case !known:
		return Installed{}, fmt.Errorf("%s reports an unknown kind: valid kinds are %s", from, plugins.KindWords)
	}
	if entry != said.Name {
		if info, err := os.Stat(from); err == nil && info.IsDir() {
			return Installed{}, fmt.Errorf("%s reports the name %q: the directory and script names must match it", from, said.Name)
		}
		if err := os.Rename(filepath.Join(stage.path, "new", entry), filepath.Join(stage.path, "new", said.Name)); err != nil {
			return Installed{}, err
		}
		// A script's digest has its name in it.
		if digest, err = d.sumAt(path.Join(copied, said.Name)); err != nil {
			return Installed{}, err
		}
	}
	folder := filepath.Join(d.path, said.Name, said.Version, platform)
	done := Installed{Name: said.Name, Version: said.Version, Kind: string(kind), Platform: platform, Path: filepath.Join(folder, said.Name), Digest: digest}
	release, err := d.hold(ctx)
	if err != nil {
		return Installed{}, err
	}
	defer release()
	superseded, err := d.superseded(r, said.Name, filepath.Join(stage.path, "new", said.Name))
	if err != nil {
		return Installed{}, err
	}
	finish, err := d.setAside(superseded)
	if err != nil {
		return Installed{}, err
	}
	defer func() { finish(err == nil) }()
	if _, err := os.Lstat(folder); err == nil {
		there, err := d.sumAt(path.Join(said.Name, said.Version, platform, said.Name))
		switch {
		case err == nil && there == digest:
			done.There = true
			return done, nil
		case !r.replace:
			return Installed{}, fmt.Errorf("cannot install %s: version %s of %s already exists in %s with different contents; increase the version or use --replace", from, said.Version, said.Name, folder)
		}
		if err := exchange(filepath.Join(stage.path, "new"), folder); err != nil {
			return Installed{}, fmt.Errorf("replace %s: %w", folder, err)
		}
		return done, nil
	}
	if err := os.MkdirAll(filepath.Dir(folder), 0o755); err != nil {
		return Installed{}, fmt.Errorf("create %s: %w", filepath.Dir(folder), unwrapped(err))
	}
	if err := os.Rename(filepath.Join(stage.path, "new"), folder); err != nil {
		return Installed{}, fmt.Errorf("move the plugin to %s: %w", folder, unwrapped(err))
	}
	return done, nil
}

// where is the path of what is executed of what Install is given.
func where(from, entry string) string {
	if info, err := os.Stat(from); err == nil && info.IsDir() {
		return filepath.Join(from, entry)
	}
	return from
}

// sumAt is the digest of the file at a place below the directory.
func (d *Dir) sumAt(rel string) (string, error) {
	f, err := d.open(rel)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()
	return d.sumOf(f)
}

// copyIn copies a plugin's file or folder to a new folder, and returns the name of
// what is executed there. Only the owner can write to what it makes.
func copyIn(from, to string) (entry string, err error) {
	info, err := os.Stat(from)
	if err != nil {
		return "", fmt.Errorf("%s: %w; specify the plugin executable or script directory", from, unwrapped(err))
	}
	if info.IsDir() {
		abs, err := filepath.Abs(from)
		if err != nil {
			return "", err
		}
		entry = filepath.Base(abs)
		if _, err := os.Lstat(filepath.Join(from, entry)); err != nil {
			return "", fmt.Errorf("%s is a directory without a script named %s; specify the plugin executable or script directory", from, entry)
		}
		return entry, copyFolder(from, to)
	}
	if !info.Mode().IsRegular() {
		return "", fmt.Errorf("%s is not a regular file; specify the plugin executable or script directory", from)
	}
	f, err := os.Open(from)
	if err != nil {
		return "", fmt.Errorf("%s: %w", from, unwrapped(err))
	}
	defer func() { _ = f.Close() }()
	if err := os.Mkdir(to, 0o755); err != nil {
		return "", err
	}
	entry = filepath.Base(from)
	target := filepath.Join(to, entry)
	if _, err := image.CopyFile(f, target); err != nil {
		return "", fmt.Errorf("copy %s: %w", from, unwrapped(err))
	}
	return entry, os.Chmod(target, info.Mode().Perm()&0o755|0o600)
}

// copyFolder copies a script's folder, with the modes that it has but that nobody
// else can write there.
func copyFolder(from, to string) error {
	anything := func(string, fs.FileInfo) error { return nil }
	if _, err := image.CopyTree(from, to, anything); err != nil {
		return fmt.Errorf("copy %s: %w", from, unwrapped(err))
	}
	return filepath.WalkDir(to, func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.Type()&fs.ModeSymlink != 0 {
			return err
		}
		rel, err := filepath.Rel(to, name)
		if err != nil {
			return err
		}
		if e.IsDir() {
			return os.Chmod(name, 0o755)
		}
		info, err := os.Stat(filepath.Join(from, rel))
		if err != nil {
			return err
		}
		return os.Chmod(name, info.Mode().Perm()&0o755|0o600)
	})
}

// foreignPlatform returns the platform of a program that was built for another one.
func (d *Dir) foreignPlatform(path string) string {
	f, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer func() { _ = f.Close() }()
	header, _ := io.ReadAll(io.LimitReader(f, 20))
	if p := lock.PlatformOf(header); p != d.platform {
		return p
	}
	return ""
}
