package filetree

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
)

// maxWindow is also the default limit of the zstd program.
const maxWindow = 128 << 20

// decompress copies an archive, and removes any compression. It ignores the zeros with which the tar
// of macOS pads compressed output. A stream that ends too early lacks the archive's end marker.
func decompress(ctx context.Context, to io.Writer, archive io.Reader) error {
	from := bufio.NewReaderSize(archive, bufferSize)
	head, err := from.Peek(10)
	startsWith := func(magic string) bool { return bytes.HasPrefix(head, []byte(magic)) }
	switch {
	case len(head) == 0 && errors.Is(err, io.EOF):
		return errors.New("it is empty; check the command that creates it")
	case err != nil:
		return err
	case startsWith("\x1f\x8b"):
		return copyGzip(to, from)
	case startsWith("\x28\xb5\x2f\xfd"), startsWith("\x50\x2a\x4d\x18"):
		return copyZstd(to, from)
	case startsWith("BZh") && bytes.HasSuffix(head, []byte("1AY&SY")):
		return copyBzip2(to, from)
	case startsWith("\xfd7zXZ\x00"):
		return copyXZ(ctx, to, from)
	case startsWith("PK\x03\x04"):
		return errors.New("it is a zip file; send a tar archive, or unzip it and ship the directory")
	}
	_, err = io.CopyBuffer(to, struct{ io.Reader }{from}, make([]byte, bufferSize)) // WriteTo would use a small buffer
	return err
}

func copyGzip(to io.Writer, from *bufio.Reader) error {
	var member gzip.Reader
	for {
		if err := member.Reset(from); err != nil {
			return err
		}
		member.Multistream(false)
		if _, err := io.Copy(to, &member); err != nil {
			return err
		}
		if next, err := from.Peek(1); err != nil || next[0] == 0 {
			return checkPadding(from)
		}
	}
}

func copyZstd(to io.Writer, from io.Reader) error {
	decoder, err := zstd.NewReader(withPadding(from), zstd.WithDecoderMaxWindow(maxWindow), zstd.WithDecoderConcurrency(1))
	if err != nil {
		return err
	}
	defer decoder.Close()
	if _, err := io.Copy(to, decoder); !errors.Is(err, zstd.ErrMagicMismatch) {
		return err
	}
	return checkPadding(from)
}

func copyBzip2(to io.Writer, from io.Reader) error {
	const notAnotherStream = bzip2.StructuralError("bad magic value in continuation file")
	if _, err := io.Copy(to, bzip2.NewReader(withPadding(from))); !errors.Is(err, notAnotherStream) {
		return err
	}
	return checkPadding(from)
}

// withPadding keeps a decoder from mistaking very short padding for a truncated header.
func withPadding(from io.Reader) io.Reader {
	return io.MultiReader(from, bytes.NewReader(make([]byte, 4)))
}

func copyXZ(ctx context.Context, to io.Writer, from io.Reader) error {
	var message strings.Builder
	xz := exec.CommandContext(ctx, "xz", "--decompress", "--stdout", fmt.Sprint("--memlimit=", maxWindow))
	xz.Stdin, xz.Stdout, xz.Stderr = from, to, &message
	err := xz.Run()
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return errors.New("it requires the program xz; install that, or use gzip or zstd")
	case err != nil && message.Len() > 0:
		return errors.New(strings.TrimSpace(message.String()))
	}
	return err
}
