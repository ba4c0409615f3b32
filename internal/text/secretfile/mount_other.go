//go:build !linux && !darwin && !freebsd

package secretfile

import "os"

// ReadOnlyMount is always false on this platform.
func ReadOnlyMount(*os.File) bool { return false }
