// Package restore loads a backup into a stopped host's store and checks the result. The
// CLI uses it for an embedded store. For Redis it runs dona-host, so that proxies and
// other long-running commands do not link the Redis client.
package restore

// Result describes a completed restore. dona-host passes it to the CLI as JSON.
type Result struct {
	Store, Archive     bool // what the backup contained
	ArchiveFiles       int
	Problems, Warnings []string

	DataDir string
	Redis   string // its URL; empty for an embedded store
}
