package external

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/dodona-project/dodona/plugins/lock"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	uploadSuffix = ".upload"
	// uploadGrace is how long an uploaded artifact is kept for the pin that will refer to it.
	uploadGrace  = time.Hour
	fetchTimeout = 5 * time.Minute
)

func (d *ClusterDir) artifact(digest string) string {
	return d.path(artifactsDir, strings.TrimPrefix(digest, "sha256:"))
}

// has reports whether an artifact is present and intact. It deletes a corrupt copy.
func (d *ClusterDir) has(digest string) bool {
	actual, _, err := lock.SumFile(d.artifact(digest))
	if err == nil && actual != digest {
		d.log.Warn("deleting a corrupt plugin artifact", "digest", digest)
		_ = os.Remove(d.artifact(digest)) // the next copy replaces it in any case
	}
	return err == nil && actual == digest
}

// ErrArtifact is wrapped by the error for content that differs from its manifest.
var ErrArtifact = errors.New("does not match the signed manifest")

// keep moves a file into place if it is the artifact, and otherwise deletes it.
func (d *ClusterDir) keep(f *os.File, a *donav1.PluginArtifact) error {
	defer func() { _ = os.Remove(f.Name()) }()
	digest, size, err := lock.SumFile(f.Name())
	switch err = cmp.Or(err, f.Sync()); {
	case err != nil:
		return err
	case size < a.Size:
		return fmt.Errorf("the artifact %w: it is truncated to %d of %d bytes", ErrArtifact, size, a.Size)
	case digest != a.Digest:
		return fmt.Errorf("the artifact %w: it was altered, and has the digest %s instead of %s", ErrArtifact, digest, a.Digest)
	}
	return os.Rename(f.Name(), d.artifact(a.Digest))
}

// Upload stores a chunk of an artifact from a verified manifest, and reports whether the
// artifact is complete.
func (d *ClusterDir) Upload(a *donav1.PluginArtifact, offset int64, data []byte) (complete bool, err error) {
	if offset < 0 || offset > a.Size-int64(len(data)) {
		return false, fmt.Errorf("the upload %w: it exceeds the size of %d bytes", ErrArtifact, a.Size)
	}
	d.pruning.RLock()
	defer d.pruning.RUnlock()
	if d.has(a.Digest) {
		return true, os.Chtimes(d.artifact(a.Digest), time.Time{}, time.Now())
	}
	f, err := os.OpenFile(d.artifact(a.Digest)+uploadSuffix, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return false, err
	}
	defer func() { _ = f.Close() }()
	if size, err := f.Seek(0, io.SeekEnd); err != nil || size < offset {
		return false, cmp.Or(err, fmt.Errorf("the upload %w: the bytes from %d to %d are missing", ErrArtifact, size, offset))
	}
	if _, err := f.WriteAt(data, offset); err != nil {
		_ = os.Remove(f.Name()) // free the space
		return false, err
	}
	if offset+int64(len(data)) < a.Size {
		return false, nil
	}
	return true, d.keep(f, a)
}

// CheckUploaded returns an error unless an artifact is complete.
func (d *ClusterDir) CheckUploaded(a *donav1.PluginArtifact) error {
	if d.has(a.Digest) {
		return nil
	}
	if info, err := os.Stat(d.artifact(a.Digest) + uploadSuffix); err == nil {
		return fmt.Errorf("the upload for %s is truncated to %d of %d bytes", a.Platform, info.Size(), a.Size)
	}
	return fmt.Errorf("the artifact for %s was not uploaded to this host", a.Platform)
}

// Read returns a chunk of the artifact with a valid digest, or nothing if it is absent.
func (d *ClusterDir) Read(digest string, offset int64) ([]byte, error) {
	if d == nil || offset == 0 && !d.has(digest) {
		return nil, nil
	}
	f, err := os.Open(d.artifact(digest))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	return io.ReadAll(io.NewSectionReader(f, offset, lock.ChunkSize))
}

// fetch obtains an artifact of a verified manifest from the hosts, or else from its URL.
func (d *ClusterDir) fetch(ctx context.Context, a *donav1.PluginArtifact, cluster Cluster) error {
	if d.has(a.Digest) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	err := d.receive(a, func(to io.Writer) error {
		for offset := int64(0); offset < a.Size; {
			data, err := cluster.ReadArtifact(ctx, a.Digest, offset)
			if err != nil || len(data) == 0 {
				return cmp.Or(err, errors.New("no host has it; install this version again"))
			}
			if _, err := to.Write(data); err != nil {
				return err
			}
			offset += int64(len(data))
		}
		return nil
	})
	if err != nil && a.Url != "" {
		fromURL := d.receive(a, func(to io.Writer) error { return lock.Download(ctx, a.Url, a.Size, to) })
		if fromURL == nil {
			return nil
		}
		err = fmt.Errorf("%w; from its URL: %w", err, fromURL)
	}
	if err != nil {
		return fmt.Errorf("cannot fetch the artifact for %s: %w", a.Platform, err)
	}
	return nil
}

func (d *ClusterDir) receive(a *donav1.PluginArtifact, copyTo func(io.Writer) error) error {
	f, err := os.Create(d.artifact(a.Digest) + ".download")
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if err := copyTo(f); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return d.keep(f, a)
}

// prune deletes the artifacts whose paths are not in wanted, except recent uploads. It
// backdates a pinned one, so that it is deleted as soon as it is no longer wanted. The artifact
// of a trial keeps its date: if the trial failed, it may just have been uploaded again.
func (d *ClusterDir) prune(wanted, pinned map[string]bool) error {
	d.pruning.Lock()
	defer d.pruning.Unlock()
	entries, err := os.ReadDir(d.path(artifactsDir))
	for _, e := range entries {
		info, gone := e.Info()
		if gone != nil {
			continue
		}
		switch name, recent := d.path(artifactsDir, e.Name()), time.Since(info.ModTime()) < uploadGrace; {
		case pinned[name] && recent:
			err = cmp.Or(err, os.Chtimes(name, time.Time{}, time.Now().Add(-2*uploadGrace)))
		case !wanted[name] && !recent:
			err = cmp.Or(err, os.Remove(name))
		}
	}
	return err
}
