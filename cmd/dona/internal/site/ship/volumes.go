package ship

import (
	"archive/tar"
	"context"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/container"
)

// maxVolumeLinks limits how many links lead from a VOLUME to its directory.
const maxVolumeLinks = 8

// unmountedVolumes lists the image's volumes whose data the engine would delete with the container.
func (d *Draft) unmountedVolumes() []string {
	return slices.DeleteFunc(d.spec.TemporaryVolumes(d.Image), func(volume string) bool {
		return slices.ContainsFunc(d.site.Persist, func(name string) bool { return d.Image.Path(name) == volume })
	})
}

// mountVolume keeps the data of a VOLUME as if it were a persistent path. It may be inside one or
// contain one, because the engine would mount an empty volume there anyway.
func (d *Draft) mountVolume(ctx context.Context, files *container.Files, volume string, owner container.Owner) error {
	if err := d.addMount(container.Mount{Source: d.site.DataDir(volume), Target: volume, Volume: true}); err != nil {
		return err
	}
	source := volume
	shipped, err := files.Stat(ctx, source)
	for range maxVolumeLinks {
		if shipped == nil || shipped.Typeflag != tar.TypeSymlink {
			break
		}
		if path.IsAbs(shipped.Linkname) {
			source = "/"
		}
		source = path.Join(path.Dir(source), shipped.Linkname)
		shipped, err = files.Stat(ctx, source)
	}
	if err != nil {
		return err
	}
	seeded := len(d.seeds)
	if err := d.seedFromImage(ctx, files, volume, source, shipped, owner); err != nil {
		return err
	}
	if shipped == nil || len(d.seeds) == seeded {
		return nil
	}
	// As in the engine's own volume, so that a process that changes its user can still write.
	mode := shipped.FileInfo().Mode() & (fs.ModePerm | fs.ModeSticky)
	return os.Chmod(d.seeds[seeded].dir, mode|0o700)
}

func (d *Draft) addMount(m container.Mount) error {
	if strings.ContainsAny(m.Target, "\",\n") {
		return fmt.Errorf("the engine cannot mount %q", m.Target)
	}
	d.Image.Mounts = append(d.Image.Mounts, m)
	return nil
}

// dataName returns the name under which a persistent path has its data. A relative path that is added
// for a VOLUME continues with the data of that volume.
func (d *Draft) dataName(name string) string {
	target := d.Image.Path(name)
	_, ownErr := os.Lstat(d.site.DataDir(name))
	_, volumeErr := os.Lstat(d.site.DataDir(target))
	if ownErr != nil && volumeErr == nil {
		return target
	}
	return name
}

// mountsData reports whether a mount has the data of a persistent path, under either name of dataName.
func (s *Site) mountsData(m container.Mount, name string) bool {
	if m.Source == s.DataDir(name) {
		return true
	}
	return !m.Volume && m.Source == s.DataDir(m.Target) && strings.HasSuffix(m.Target, "/"+name)
}
