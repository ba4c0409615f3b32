package ship

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/container"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/filetree"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/setup"
)

// The data of each persistent path is a directory in dataRoot, which belongs to root. The application
// can therefore change what is inside, but cannot replace the directory with a link. Once it exists,
// this package neither reads nor changes its content.

func (s *Site) dataRoot() string { return s.Dir(setup.DataRoot) }

// DataDir returns the directory that has the data of a persistent path. None is inside another.
func (s *Site) DataDir(name string) string {
	return filepath.Join(s.dataRoot(), setup.DataName(name))
}

// A seed is the first content of a persistent path.
type seed struct{ path, dir string }

// Persist connects the draft to the data of the site's persistent paths and of an image's volumes. It
// prepares the data that does not exist yet, which Install then creates.
func (d *Draft) Persist(ctx context.Context) (err error) {
	switch {
	case len(d.site.Persist) == 0 && d.Image == nil:
		return nil
	case d.Image == nil:
		err = d.linkData(ctx)
	default:
		err = errors.Join(d.mountData(ctx), d.Image.Write(d.Dir()))
	}
	if err != nil {
		return d.site.explainFullDisk(err)
	}
	d.Tree.Digest, err = filetree.Digest(ctx, d.Dir())
	return err
}

// allowsLink accepts the links that lead to the site's own writable directories, and those at a
// persistent path, which Persist examines.
func (s *Site) allowsLink(name, target string) bool {
	state := "/var/lib/" + s.Service + "/"
	clean := path.Clean(target)
	inState := strings.HasPrefix(clean, state) && !strings.HasPrefix(clean+"/", state+"identity/")
	isDirect := clean == strings.TrimSuffix(target, "/")
	return inState && isDirect || slices.Contains(s.Persist, name)
}

// findData reports whether a persistent path has data. It warns if a process of the given owner
// cannot write there.
func (s *Site) findData(name string, owner container.Owner) (found bool, err error) {
	var info fs.FileInfo
	for _, dir := range []string{s.dataRoot(), s.DataDir(name)} {
		info, err = os.Lstat(dir)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return false, nil
		case err != nil:
			return false, err
		case !info.IsDir():
			return false, fmt.Errorf("%s must be a directory, and not a link; to use another disk, mount it there", dir)
		}
	}
	if !canWrite(info, owner) {
		s.warnf("this version runs as the user %d, which cannot write to %s; to give it the data, run: chown -hR %[1]d:%[3]d '%[4]s'",
			owner.User, name, owner.Group, s.DataDir(name))
	}
	return true, nil
}

func (d *Draft) linkData(ctx context.Context) error {
	tree, err := os.OpenRoot(d.Dir())
	if err != nil {
		return err
	}
	defer tree.Close()
	for _, name := range d.site.Persist {
		if err := d.link(ctx, tree, name); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// link replaces a shipped directory with a link to its data.
func (d *Draft) link(ctx context.Context, tree *os.Root, name string) error {
	s := d.site
	if err := makeParents(tree, name); err != nil {
		return err
	}
	info, err := tree.Lstat(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	isShipped := err == nil && info.IsDir()
	if target, _ := tree.Readlink(name); err == nil && !isShipped && target != s.DataDir(name) {
		return errNotDirectory
	}
	owner := container.Owner{User: s.unit.uid, Group: s.unit.group}
	found, err := s.findData(name, owner)
	if err != nil {
		return err
	}
	if !found {
		err = d.addSeed(name, owner, func(dir string, o filetree.Options) (string, error) {
			if !isShipped {
				return dir, os.Mkdir(dir, 0o755)
			}
			_, err := filetree.Copy(ctx, filepath.Join(d.Dir(), name), dir, o)
			return dir, err
		})
	}
	if err != nil {
		return err
	}
	if found && isShipped {
		entries, err := fs.ReadDir(tree.FS(), name)
		if err != nil {
			return err
		}
		if len(entries) > 0 {
			s.note("ignore the shipped files in " + name + ", because its data is in " + s.DataDir(name))
		}
	}
	if err := tree.RemoveAll(name); err != nil {
		return err
	}
	return tree.Symlink(s.DataDir(name), name)
}

var errNotDirectory = errors.New("it is a file or a link in this version; only a directory can be persistent, so specify the directory that has the data")

// makeParents follows no link, so that the path means the same to every version.
func makeParents(tree *os.Root, name string) error {
	parent := path.Dir(name)
	if parent == "." {
		return nil
	}
	if err := makeParents(tree, parent); err != nil {
		return err
	}
	switch info, err := tree.Lstat(parent); {
	case errors.Is(err, fs.ErrNotExist):
		return errors.Join(tree.Mkdir(parent, 0o755), tree.Chmod(parent, 0o755))
	case err == nil && !info.IsDir():
		return fmt.Errorf("%s is a file or a link in this version; specify the path without links", parent)
	default:
		return err
	}
}

func (d *Draft) mountData(ctx context.Context) (err error) {
	s := d.site
	volumes := d.unmountedVolumes()
	if len(s.Persist) == 0 && len(volumes) == 0 {
		return nil
	}
	files, err := container.OpenFiles(ctx, engineEnv(), d.Image, s.checkContainer())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, files.Close(ctx)) }()
	user, err := files.Owner(ctx, d.Image, d.spec)
	if err != nil {
		return err
	}
	for _, name := range s.Persist {
		if err := d.mount(ctx, files, name, user); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	for _, volume := range volumes {
		if err := d.mountVolume(ctx, files, volume, user); err != nil {
			return fmt.Errorf("the image's volume %s: %w; to keep it in the engine instead, add -v NAME:%[1]s to %[3]s", volume, err, container.ArgsVariable)
		}
	}
	return nil
}

func (d *Draft) mount(ctx context.Context, files *container.Files, name string, owner container.Owner) error {
	s, target := d.site, d.Image.Path(name)
	overlaps := func(m container.Mount) bool {
		return strings.HasPrefix(target+"/", m.Target+"/") || strings.HasPrefix(m.Target, target+"/")
	}
	switch {
	case d.spec.Mounts(target):
		return fmt.Errorf("%s also mounts %s; remove it there or from dona setup --persist", container.ArgsVariable, target)
	case slices.ContainsFunc(d.Image.Mounts, overlaps):
		return fmt.Errorf("in this image it is %s, which overlaps another persistent path", target)
	}
	name = d.dataName(name)
	if err := d.addMount(container.Mount{Source: s.DataDir(name), Target: target}); err != nil {
		return err
	}
	shipped, err := files.Stat(ctx, target)
	if err != nil {
		return err
	}
	return d.seedFromImage(ctx, files, name, target, shipped, owner)
}

// seedFromImage prepares the data of name, unless it exists. shipped is what the image has at target.
func (d *Draft) seedFromImage(ctx context.Context, files *container.Files, name, target string, shipped *tar.Header, owner container.Owner) error {
	switch {
	case shipped != nil && shipped.Typeflag != tar.TypeDir:
		return errNotDirectory
	case shipped != nil && owner.User == 0: // the entry point may change to the directory's owner
		owner = container.Owner{User: shipped.Uid, Group: shipped.Gid}
	}
	if found, err := d.site.findData(name, owner); found || err != nil {
		return err
	}
	return d.addSeed(name, owner, func(dir string, o filetree.Options) (string, error) {
		if shipped == nil {
			return dir, os.Mkdir(dir, 0o755)
		}
		o.AllowLink = func(string, string) bool { return true } // the container resolves them among its own files
		_, err := files.Read(ctx, target, func(archive io.Reader) error {
			_, err := filetree.Unpack(ctx, archive, dir, o)
			return err
		})
		return filepath.Join(dir, path.Base(target)), err
	})
}

// addSeed calls fill with a directory to create. fill returns the one that has the content.
func (d *Draft) addSeed(name string, owner container.Owner, fill func(dir string, o filetree.Options) (string, error)) error {
	free, err := freeSpace(d.temporary)
	if err != nil {
		return err
	}
	dir := filepath.Join(d.temporary.Name(), fmt.Sprint("seed", len(d.seeds)))
	dir, err = fill(dir, filetree.Options{Space: free - reservedSpace, AllowEmpty: true})
	if err != nil {
		return err
	}
	d.seeds = append(d.seeds, seed{name, dir})
	// Only root can enter the draft, so nothing can change meanwhile.
	err = filepath.WalkDir(dir, func(file string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Lchown(file, owner.User, owner.Group)
	})
	return errors.Join(err, os.Chmod(dir, 0o755))
}

// installSeeds makes the data of each path appear all at once.
func (d *Draft) installSeeds() error {
	s := d.site
	if len(d.seeds) == 0 {
		return nil
	}
	if err := os.Mkdir(s.dataRoot(), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := errors.Join(os.Chown(s.dataRoot(), -1, s.unit.group), os.Chmod(s.dataRoot(), 0o750), s.flush(d.temporary)); err != nil {
		return s.explainFullDisk(err)
	}
	for _, seed := range d.seeds {
		s.note("keep the data of " + seed.path + " in " + s.DataDir(seed.path))
		if d.Image == nil {
			s.note(seed.path + " is a link, which the static file servers of FastAPI, Starlette and aiohttp do not follow; to serve its files, give it a mount of its own")
		}
		if err := os.Rename(seed.dir, s.DataDir(seed.path)); err != nil {
			return err
		}
	}
	return s.flush(d.temporary)
}

// UnsharedPaths lists the persistent paths that a version lacks, because it was installed without them.
func (s *Site) UnsharedPaths(name string) ([]string, error) { return s.unshared(name, s.Persist) }

// LostPaths lists the paths whose data the version from uses, and the version to does not.
func (s *Site) LostPaths(from, to string) ([]string, error) {
	stored, storedErr := setup.PathsWithData(s.dataRoot())
	neverUsed, fromErr := s.unshared(from, stored)
	lacking, toErr := s.unshared(to, stored)
	lost := slices.DeleteFunc(lacking, func(persistent string) bool { return slices.Contains(neverUsed, persistent) })
	return lost, errors.Join(storedErr, fromErr, toErr)
}

func (s *Site) unshared(name string, paths []string) ([]string, error) {
	image, err := container.ReadImage(s.Dir(name))
	isShared := func(persistent string) bool {
		if image != nil {
			return slices.ContainsFunc(image.Mounts, func(m container.Mount) bool { return s.mountsData(m, persistent) })
		}
		target, _ := os.Readlink(filepath.Join(s.Dir(name), persistent)) // empty unless it is a link
		return target == s.DataDir(persistent)
	}
	return slices.DeleteFunc(slices.Clone(paths), isShared), err
}
