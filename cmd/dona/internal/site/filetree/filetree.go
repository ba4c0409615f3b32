// Package filetree writes the files of a version from a tar archive or a directory, and computes
// their digest. Package ship calls it.
//
// The same files give the same tree and digest from every source. Owners are dropped, and a mode
// becomes 0755 or 0644. Nothing is written outside the destination, and memory use does not grow
// with the number or the size of the files.
package filetree

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"time"
)

// Limits of a tree.
const (
	MaxBytes   = 10 << 30
	MaxEntries = 1_000_000
	maxDepth   = 128
)

const (
	bufferSize = 256 << 10

	// fastOpen has no effect on a file, but saves the four system calls with which package os would
	// set and clear it.
	fastOpen = syscall.O_NONBLOCK
)

// ErrNoSpace means that a tree does not fit into Options.Space.
var ErrNoSpace = errors.New("the disk is full")

// ErrOutsideLink means that a tree has a symbolic link that its Options do not accept.
var ErrOutsideLink = errors.New("can leave the directory")

// Options control how a tree is written.
type Options struct {
	Space        int64 // bytes of the disk that the tree may use
	OutsideLinks bool  // accept symbolic links that leave the tree
	AllowEmpty   bool  // accept a tree without files

	// AllowLink accepts single links that leave the tree. It may be nil.
	AllowLink func(name, target string) bool
}

// A Summary describes a tree that has been written.
type Summary struct {
	Digest string
	Files  int
	Bytes  int64
}

type kind byte

const (
	directory  kind = 'd'
	plainFile  kind = 'f'
	executable kind = 'x'
	symlink    kind = 'l'
)

func fileKind(mode fs.FileMode) kind {
	if mode&0o100 != 0 {
		return executable
	}
	return plainFile
}

func (k kind) mode() fs.FileMode {
	if k == plainFile {
		return 0o644
	}
	return 0o755
}

// An entry is a directory, a file or a symbolic link.
type entry struct {
	name     string // clean, relative and with slashes
	kind     kind
	size     int64     // of a file
	modified time.Time // of a file; not part of the digest
	target   string    // of a link
}

func unsupported(name string) error {
	return fmt.Errorf("%q is not a file, a directory or a link; leave it out", name)
}
