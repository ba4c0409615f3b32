package filetree

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
)

const (
	typeVolumeLabel = 'V'      // of GNU tar
	maxPadding      = 16 << 20 // zeros after the end of an archive
)

// Unpack extracts a tar archive, which may be compressed, to the new directory destination. If it
// fails, a read of the archive may still be in progress.
func Unpack(ctx context.Context, archive io.Reader, destination string, o Options) (Summary, error) {
	w, err := newWriter(destination, o)
	if err != nil {
		return Summary{}, err
	}
	defer w.close()

	// With the pipe, a sender that has stalled cannot delay a cancellation.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	plain, sink := io.Pipe()
	context.AfterFunc(ctx, func() { sink.CloseWithError(ctx.Err()) })
	go func() { sink.CloseWithError(decompress(ctx, sink, archive)) }()

	switch err := w.extract(ctx, bufio.NewReaderSize(plain, bufferSize)); {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return Summary{}, errors.New("it is truncated, or is not a tar archive")
	case errors.Is(err, tar.ErrHeader):
		return Summary{}, errors.New("it is corrupt, or is not a tar archive")
	case err != nil:
		return Summary{}, err
	}
	return w.finish(ctx)
}

func (w *writer) extract(ctx context.Context, plain io.Reader) error {
	archive := tar.NewReader(endless{plain})
	for {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return checkPadding(plain)
		}
		if err != nil {
			return err
		}
		if err := w.addMember(ctx, header, archive); err != nil {
			return err
		}
	}
}

// endless treats the end of its input as an error. Package tar would otherwise accept an archive
// that was cut between two files.
type endless struct{ io.Reader }

func (r endless) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// checkPadding reads what follows the archive's end, which also verifies a compressor's checksum.
func checkPadding(rest io.Reader) error {
	padding, err := io.ReadAll(io.LimitReader(rest, maxPadding))
	if len(padding) == maxPadding || len(bytes.Trim(padding, "\x00")) > 0 {
		return errors.New("more data follows its end; send only one archive")
	}
	return err
}

func (w *writer) addMember(ctx context.Context, h *tar.Header, content io.Reader) error {
	if h.Typeflag == tar.TypeXGlobalHeader || h.Typeflag == typeVolumeLabel {
		return nil
	}
	if !isLocal(h.Name) {
		return fmt.Errorf("the path %q leaves the directory; create the archive inside it, with tar -C", h.Name)
	}
	name := path.Clean(h.Name)
	switch h.Typeflag {
	case tar.TypeDir:
		if name == "." {
			return nil
		}
		return w.add(entry{name: name, kind: directory}, nil)
	case tar.TypeReg, tar.TypeGNUSparse:
		return w.add(entry{name: name, kind: fileKind(fs.FileMode(h.Mode)), size: h.Size, modified: h.ModTime}, content)
	case tar.TypeSymlink:
		return w.add(entry{name: name, kind: symlink, target: h.Linkname}, nil)
	case tar.TypeLink:
		return w.addHardLink(ctx, name, h.Linkname)
	}
	return unsupported(name)
}

// addHardLink makes a copy, as Copy does for the same files.
func (w *writer) addHardLink(ctx context.Context, name, target string) error {
	if !isLocal(target) {
		return fmt.Errorf("the link %q to %q leaves the directory", name, target)
	}
	if info, err := w.root().Lstat(target); err != nil || info.IsDir() {
		return fmt.Errorf("the link %q refers to %q, which is not an earlier file of the archive", name, target)
	}
	return walkEntry(ctx, w.root(), target, name, w.add)
}

func isLocal(name string) bool {
	return !path.IsAbs(name) && !slices.Contains(strings.Split(name, "/"), "..")
}
