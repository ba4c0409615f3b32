//go:build !faults

package scaffold

// commands check a new plugin with the default build flags. Its Makefile sets flags
// that recompile every dependency, so it is only executed under the faults tag.
var commands = []string{"gofmt -l .", "make -n test", "go build -o bin/plugin .", "go vet ./...", "bin/plugin --describe"}
