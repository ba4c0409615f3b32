//go:build faults

package scaffold

// commands build, vet and test a new plugin with its own Makefile. They
// restore the default build flags, so that the dependencies are not compiled again.
var commands = []string{"gofmt -l .", "make test CGO_ENABLED= GOFLAGS=-mod=readonly"}
