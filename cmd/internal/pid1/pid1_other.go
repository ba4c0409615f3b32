//go:build !linux

package pid1

// Supervise does nothing outside Linux.
func Supervise() {}
