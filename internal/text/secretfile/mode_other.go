//go:build !unix

package secretfile

import "os"

func checkMode(os.FileMode, bool) error { return nil }

// CheckParent accepts every directory: this platform has no Unix permission bits.
func CheckParent(string) error { return nil }
