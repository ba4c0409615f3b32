package ship

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/container"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/filetree"
	"github.com/dodona-project/dodona/internal/process/backoff"
)

const (
	draftPattern = ".dona-ship-*" // no version's name starts with a dot

	// reservedSpace stays free for the host's store and the running versions.
	reservedSpace = 64 << 20

	flushInterval = 300 * time.Millisecond
)

// A Draft is a version that has no name yet. Fill it with one of Unpack, Copy, UseImage and Reuse,
// and then call Configure and Persist. Unpack and Copy require no lock, so a stalled upload blocks no
// release.
type Draft struct {
	Tree  filetree.Summary
	Image *container.Image // nil for a directory

	// AppliesEdits makes it a new version if the stable one is the same, but has PendingEdits.
	AppliesEdits bool

	site      *Site
	temporary *os.File        // a directory, which is locked while this process uses it
	pulled    string          // a reference that the engine did not have before
	settings  string          // the text of the version's own file
	spec      *container.Spec // without the persistent paths
	seeds     []seed
}

// NewDraft also deletes the drafts of processes that were killed.
func (s *Site) NewDraft(ctx context.Context) (*Draft, error) {
	lock, err := s.lock(ctx, draftsLock)
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	others, err := filepath.Glob(s.Dir(draftPattern))
	if err != nil {
		return nil, err
	}
	for _, dir := range others {
		if abandoned, err := openLocked(dir, os.O_RDONLY); err == nil {
			(&Draft{site: s, temporary: abandoned}).Discard(ctx)
		}
	}
	dir, err := os.MkdirTemp(s.versionsDir(), draftPattern)
	if err != nil {
		return nil, s.explainFullDisk(err)
	}
	temporary, err := openLocked(dir, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	return &Draft{site: s, temporary: temporary}, nil
}

// Dir returns the directory that has the draft's files until it is installed.
func (d *Draft) Dir() string { return filepath.Join(d.temporary.Name(), "files") }

// Discard deletes what has not been installed. An image keeps only the tag of its version, so that
// pruning the version frees its space.
func (d *Draft) Discard(ctx context.Context) {
	defer d.temporary.Close()
	err := os.RemoveAll(d.temporary.Name())
	if d.pulled != "" {
		err = errors.Join(err, d.site.engine.Release(context.WithoutCancel(ctx), d.Image.ID, d.pulled))
	}
	if err != nil {
		d.site.warnf("cannot clean up: %v", err)
	}
}

// Unpack fills the draft from a tar archive.
func (d *Draft) Unpack(ctx context.Context, archive io.Reader) error {
	return d.fill(func(o filetree.Options) (filetree.Summary, error) { return filetree.Unpack(ctx, archive, d.Dir(), o) })
}

// Copy fills the draft from a directory.
func (d *Draft) Copy(ctx context.Context, dir string) error {
	if info, err := os.Stat(dir); err == nil && !info.IsDir() {
		return fmt.Errorf("it is not a directory; to ship an archive, run: dona ship %s - <FILE", d.site.Service)
	}
	return d.fill(func(o filetree.Options) (filetree.Summary, error) { return filetree.Copy(ctx, dir, d.Dir(), o) })
}

// Reuse fills the draft with the files or the image of an installed version.
func (d *Draft) Reuse(ctx context.Context, name string) error {
	err := d.fill(func(o filetree.Options) (filetree.Summary, error) {
		o.OutsideLinks = true // as in a virtual environment that was installed by hand
		return filetree.Copy(ctx, d.site.Dir(name), d.Dir(), o)
	})
	if err != nil {
		return err
	}
	recorded, err := d.site.RestoreImage(ctx, name)
	if recorded == nil || err != nil {
		return err
	}
	if d.Image, err = d.site.engine.Inspect(ctx, recorded.ID); d.Image == nil {
		return cmp.Or(err, fmt.Errorf("the image %s was deleted", recorded.ID))
	}
	d.Image.Digest = recorded.Digest
	return nil
}

func (d *Draft) fill(write func(filetree.Options) (filetree.Summary, error)) error {
	free, err := freeSpace(d.temporary)
	if err != nil {
		return err
	}
	stop := d.flushInBackground()
	defer stop()
	d.Tree, err = write(filetree.Options{Space: free - reservedSpace, AllowLink: d.site.allowsLink})
	if errors.Is(err, filetree.ErrOutsideLink) {
		return fmt.Errorf("%w; for a writable directory, remove the link and run: dona setup %s --persist PATH", err, d.site.Service)
	}
	return d.site.explainFullDisk(err)
}

// flushInBackground lets the disk work while files are being written, so that Install has little
// left to wait for.
func (d *Draft) flushInBackground() (stop func()) {
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		// The kernel reports a write error once for each open file, so Install still gets it.
		dir, err := os.Open(d.temporary.Name())
		if err != nil {
			return
		}
		defer dir.Close()
		for err == nil && backoff.Sleep(ctx, flushInterval) == nil {
			err = d.site.flush(dir)
		}
	}()
	return stop
}

func (s *Site) explainFullDisk(err error) error {
	if errors.Is(err, filetree.ErrNoSpace) || errors.Is(err, syscall.ENOSPC) {
		return fmt.Errorf("the disk of %s is full; it must have space for the version and %d MiB more", s.versionsDir(), reservedSpace>>20)
	}
	return err
}

// UseImage fills the draft with the image that a reference names now.
func (d *Draft) UseImage(ctx context.Context, reference string, pull bool) error {
	engine := d.site.engine
	image, err := engine.Inspect(ctx, reference)
	if err != nil {
		return err
	}
	local, wasLocal := image, image != nil
	if pull {
		err := engine.Pull(ctx, reference)
		if err != nil && wasLocal {
			return fmt.Errorf("%w; to ship the image that this machine has, add --pull=false", err)
		}
		if err != nil {
			return err
		}
		if image, err = engine.Inspect(ctx, reference); err != nil {
			return err
		}
	}
	if image == nil {
		return errors.New("this machine has no such image; build or load it, or omit --pull=false")
	}
	if image.Replaces(local) {
		d.site.warnf("the pull replaced this machine's own or newer image of that name with the registry's; to ship that one instead, pass: --image %s --pull=false", local.ID)
	}
	image.RecordSource(reference, pull)
	d.Image = image
	if !wasLocal {
		d.pulled = reference
	}
	return d.site.explainFullDisk(os.Mkdir(d.Dir(), 0o700))
}
