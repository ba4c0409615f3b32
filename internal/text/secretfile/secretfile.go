// Package secretfile reads keys, passwords and tokens that an operator supplies as
// files. All programs apply the same rule, which Kubernetes Secret volumes and systemd
// credentials meet:
//
//   - Symbolic links are followed, and the opened file is checked.
//   - Only the owner may have write permission.
//   - The group may read the file. Everyone may, if the mount is read-only.
//
// Errors never include the contents.
package secretfile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"

	"github.com/dodona-project/dodona/internal/text/textfile"
)

// Read returns the decoded text of a secret file of at most limit bytes. Errors include
// the path.
func Read(path string, limit int64) ([]byte, error) {
	text, err := ReadKey(path, limit)
	if err != nil {
		return nil, err
	}
	if err := textfile.CheckLines(text); err != nil {
		return nil, fmt.Errorf("%s %w", path, err)
	}
	return text, nil
}

// ReadKey is Read for a PEM file; see [textfile.ReadPEM].
func ReadKey(path string, limit int64) ([]byte, error) { return read(path, limit, Check) }

// ReadPublic is ReadKey for certificates and other files that are not confidential. It
// does not check permissions.
func ReadPublic(path string, limit int64) ([]byte, error) {
	return read(path, limit, func(f *os.File) error { _, err := statRegular(f); return err })
}

func read(path string, limit int64, check func(*os.File) error) ([]byte, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a FIFO must not block
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	if err := check(f); err != nil {
		return nil, fmt.Errorf("%s %w", path, err)
	}
	data, err := io.ReadAll(io.LimitReader(f, limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(data)) > limit {
		return nil, fmt.Errorf("%s is too large: it must be at most %d bytes", path, limit)
	}
	return textfile.DecodeUnchecked(data), nil
}

// Check applies the rule to a file that the caller opened, for example through an
// os.Root. Put the file's name in front of the error.
func Check(f *os.File) error {
	info, err := statRegular(f)
	if err != nil {
		return err
	}
	return checkMode(info.Mode().Perm(), ReadOnlyMount(f))
}

func statRegular(f *os.File) (os.FileInfo, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("cannot be inspected: %w", err)
	}
	if !info.Mode().IsRegular() {
		return nil, errors.New("is not a regular file")
	}
	return info, nil
}
