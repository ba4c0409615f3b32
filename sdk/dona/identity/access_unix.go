//go:build unix

package identity

import (
	"os"
	"path/filepath"
	"syscall"

	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

// keepAccess gives a file's replacement the same group and mode, so that a server that runs as
// another user can still read it. If the group cannot be kept, the replacement stays private.
// It does not keep permissions for which the file would be rejected.
func keepAccess(old, replacement string) {
	allowed := os.FileMode(0o644)
	if filepath.Base(old) == svidfile.KeyFile {
		allowed = 0o640
	}
	info, err := os.Lstat(old)
	if err != nil || !info.Mode().IsRegular() {
		return
	}
	if os.Lchown(replacement, -1, int(info.Sys().(*syscall.Stat_t).Gid)) == nil {
		_ = os.Chmod(replacement, info.Mode().Perm()&allowed|0o600) // the renewal matters more
	}
}
