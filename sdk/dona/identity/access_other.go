//go:build !unix

package identity

// keepAccess does nothing where files inherit the access rules of their directory.
func keepAccess(_, _ string) {}
