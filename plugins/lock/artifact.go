package lock

import (
	"archive/tar"
	"bufio"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path"
	"path/filepath"
)

const (
	// ChunkSize is how much of an artifact one message carries.
	ChunkSize = 1 << 20

	maxArchiveEntries = 16_384
)

// SumFile returns the digest and size of a file.
func SumFile(name string) (digest string, size int64, err error) {
	f, err := os.Open(name)
	if err != nil {
		return "", 0, err
	}
	defer func() { _ = f.Close() }()
	sum := sha256.New()
	if size, err = io.Copy(sum, io.LimitReader(f, MaxArtifactSize+1)); size > MaxArtifactSize {
		err = fmt.Errorf("the artifact exceeds the limit of %d bytes", MaxArtifactSize)
	}
	return fmt.Sprintf("sha256:%x", sum.Sum(nil)), size, err
}

// Download copies an HTTPS resource of at most limit bytes. Errors omit the URL, which may
// contain credentials.
func Download(ctx context.Context, address string, limit int64, to io.Writer) error {
	client := http.Client{CheckRedirect: func(next *http.Request, via []*http.Request) error {
		if next.URL.Scheme != "https" || len(via) >= 10 {
			return errors.New("redirected too often, or to a URL that is not HTTPS")
		}
		return nil
	}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return errors.New("the URL is invalid")
	}
	req.Header.Set("Accept-Encoding", "identity") // the digest is that of the stored file
	resp, err := client.Do(req)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return failed.Err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("the server returned status %d", resp.StatusCode)
	}
	size := resp.ContentLength
	if size <= limit {
		size, err = io.Copy(to, io.LimitReader(resp.Body, limit+1))
	}
	switch {
	case size > limit:
		return fmt.Errorf("the artifact exceeds the limit of %d bytes", limit)
	case errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("the download is truncated after %d bytes", size)
	}
	return err
}

// ProgramPlatform returns the platform that a program is built for, or AnyPlatform for a script.
func ProgramPlatform(name string) (string, error) {
	f, err := os.Open(name)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()
	header, err := io.ReadAll(io.LimitReader(f, 64))
	platform := PlatformOf(header)
	switch {
	case err != nil || platform != "":
		return platform, err
	case len(header) < 2 || string(header[:2]) != "#!":
		return "", errors.New("the artifact is neither a program for a supported platform nor a script with a #! line")
	}
	return AnyPlatform, nil
}

// Pack archives the contents of a directory. Equal contents give equal bytes.
func Pack(dir string, to io.Writer) error {
	files, zipped := os.DirFS(dir), gzip.NewWriter(to)
	archive, left := tar.NewWriter(zipped), int64(MaxArtifactSize)
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		if info.Mode()&fs.ModeSymlink != 0 {
			target, err := fs.ReadLink(files, name)
			return cmp.Or(err, archive.WriteHeader(&tar.Header{Typeflag: tar.TypeSymlink, Name: name, Linkname: target}))
		}
		if left -= info.Size(); !info.Mode().IsRegular() || left < 0 {
			return fmt.Errorf("%s is a special file, or the directory exceeds the limit of %d bytes", name, MaxArtifactSize)
		}
		f, err := files.Open(name)
		if err != nil {
			return err
		}
		defer func() { _ = f.Close() }()
		if err = archive.WriteHeader(&tar.Header{Name: name, Size: info.Size(), Mode: int64(info.Mode().Perm() & 0o755)}); err == nil {
			_, err = io.Copy(archive, f)
		}
		return err
	})
	return cmp.Or(err, archive.Close(), zipped.Close())
}

// Unpack creates dir from an artifact and makes the file entry in it executable. An artifact
// that is not an archive becomes that file.
func Unpack(artifact, dir, entry string) error {
	f, err := os.Open(artifact)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	content := bufio.NewReader(f)
	if magic, _ := content.Peek(2); string(magic) != "\x1f\x8b" {
		return create(root, entry, 0o700, content)
	}
	if err := extract(root, content); err != nil {
		return fmt.Errorf("cannot unpack the archive: %w", err)
	}
	if info, err := root.Stat(entry); err != nil || !info.Mode().IsRegular() {
		return fmt.Errorf("the directory or archive has no file named %s at its top level", entry)
	}
	return root.Chmod(entry, 0o700)
}

func extract(root *os.Root, zipped io.Reader) error {
	unzipped, err := gzip.NewReader(zipped)
	if err != nil {
		return err
	}
	var links []string
	archive, left := tar.NewReader(io.LimitReader(unzipped, 2*MaxArtifactSize)), int64(MaxArtifactSize) // headers count too
	for n := 0; ; n++ {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
		name := path.Clean(h.Name)
		switch {
		case n == maxArchiveEntries || h.Size > left:
			return fmt.Errorf("it expands to more than %d entries or %d bytes", maxArchiveEntries, MaxArtifactSize)
		case !filepath.IsLocal(name):
			return fmt.Errorf("the path %.100q is outside the directory", h.Name)
		case h.Typeflag == tar.TypeDir || h.Typeflag == tar.TypeXGlobalHeader:
		case h.Typeflag == tar.TypeReg:
			left, err = left-h.Size, create(root, name, fs.FileMode(h.Mode)&0o100|0o600, archive)
		case h.Typeflag == tar.TypeSymlink:
			links, err = append(links, name), cmp.Or(root.MkdirAll(path.Dir(name), 0o700), root.Symlink(h.Linkname, name))
		default:
			return fmt.Errorf("%.100q is not a regular file, directory or symbolic link", h.Name)
		}
		if err != nil {
			return err
		}
	}
	for _, name := range links {
		if _, err := root.Stat(name); err != nil {
			return fmt.Errorf("the symbolic link %.100q must point to a file inside the directory", name)
		}
	}
	return nil
}

func create(root *os.Root, name string, mode fs.FileMode, content io.Reader) error {
	if err := root.MkdirAll(path.Dir(name), 0o700); err != nil {
		return err
	}
	f, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	return cmp.Or(err, f.Close())
}
