package api

import (
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/dodona-project/dodona/host/internal/refusal"
)

const (
	maxScratchBytes = 1 << 30
	// scratchShare is the part of the free space that one directory may use. The store may be on the same disk.
	scratchShare = 4
)

// A scratchDir has the temporary files of one call.
type scratchDir struct {
	path  string
	limit uint64 // in bytes; its user enforces it
}

// newScratchDir uses the system's temporary directory if parent is empty.
func newScratchDir(parent string) (_ *scratchDir, err error) {
	d := &scratchDir{limit: maxScratchBytes}
	if parent != "" {
		err = os.MkdirAll(parent, 0o700)
	}
	if err == nil {
		d.path, err = os.MkdirTemp(parent, "report-")
	}
	if err != nil {
		return nil, &refusal.Error{Kind: refusal.Exhausted, Text: "the host cannot write temporary files in its data directory", Cause: err}
	}
	var disk unix.Statfs_t
	if unix.Statfs(d.path, &disk) == nil {
		d.limit = min(d.limit, uint64(disk.Bavail)*uint64(disk.Bsize)/scratchShare) //nolint:unconvert // the types depend on the system
	}
	return d, nil
}

// size skips the files that are renamed or removed meanwhile.
func (d *scratchDir) size() (bytes uint64) {
	_ = filepath.Walk(d.path, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			bytes += uint64(info.Size())
		}
		return nil
	})
	return bytes
}

func (d *scratchDir) remove() { _ = os.RemoveAll(d.path) }
