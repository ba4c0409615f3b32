//go:build faults

package scaffold

// commands build, vet and test a new plugin with its own Makefile.
var commands = []string{"gofmt -l .", "make test"}
