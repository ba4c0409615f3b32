// Package socketdir creates temporary directories whose paths are short enough for Unix sockets.
package socketdir

import (
	"os"
	"path/filepath"
	"runtime"
)

// randomDigits is the longest suffix that os.MkdirTemp adds to a prefix.
const randomDigits = 10

// MaxPath returns the length limit of a Unix socket's path, in bytes.
func MaxPath() int {
	if runtime.GOOS == "linux" {
		return 107
	}
	return 103
}

// Make creates a private directory for a socket, which adds up to room bytes to its path.
// It uses the default temporary directory, or /tmp if the path of that is too long.
func Make(prefix string, room int) (string, error) {
	parent, err := filepath.Abs(os.TempDir())
	if err != nil {
		return "", err
	}
	longest := len(filepath.Join(parent, prefix)) + randomDigits + room
	if longest > MaxPath() && runtime.GOOS != "windows" {
		// Without a writable /tmp, a socket with a short name may still fit.
		if dir, err := os.MkdirTemp("/tmp", prefix); err == nil {
			return dir, nil
		}
	}
	return os.MkdirTemp(parent, prefix)
}
