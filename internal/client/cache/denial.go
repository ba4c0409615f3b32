package cache

import (
	"crypto/sha256"
	"fmt"
	"os"
)

// A Denial records that a host has denied a caller. It is an empty file, which keeps that caller
// from using the snapshot that another one saves in the same directory.
type Denial struct {
	Caller  string
	Service string // empty = every service
}

// file contains a dot, so it cannot be the name of a service.
func (n Denial) file() string {
	return fmt.Sprintf("denied.%.8x", sha256.Sum256(fmt.Appendf(nil, "%q %q", n.Caller, n.Service)))
}

// Deny stores a denial.
func (d *Dir) Deny(n Denial) error {
	if err := os.MkdirAll(d.Path, 0o700); err != nil {
		return err
	}
	return d.replace(n.file(), nil)
}

// Denies reports whether a denial is stored.
func (d *Dir) Denies(n Denial) bool { return d.exists(n.file()) }

// Lift removes a denial, if it is stored.
func (d *Dir) Lift(n Denial) error { return d.remove(n.file()) }
