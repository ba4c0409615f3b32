//go:build !linux

package embedded

func releaseMapping(uintptr, int64) {}
