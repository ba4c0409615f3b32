package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
)

const (
	releaseCommit = "00302b7a568b64fde74f24462f18f0bdc76031dc"
	// deadlockFix changed the store engine so that the release survives this load at all.
	deadlockFix  = "7cc8b778b4877d40c7874db3b554f80d6882dee2"
	baselineName = "release 0.1.0 with its write deadlock fixed"
)

var (
	currentHost = sync.OnceValues(func() (string, error) {
		return buildHost("dona-host", false, `go build -buildvcs=false -o "$OUT" ./cmd/dona-host`)
	})
	releasedHost = sync.OnceValues(func() (string, error) {
		return buildHost("dona-host-0.1.0", true, `
			src=$(mktemp -d); trap 'rm -rf "$src"' EXIT
			git archive `+releaseCommit+` | tar -x -C "$src"
			git show `+deadlockFix+`:host/store/engine.go >"$src/host/store/engine.go"
			GOFLAGS= go -C "$src" build -buildvcs=false -o "$OUT" ./cmd/dona-host`)
	})
)

// buildHost runs a script in the repository's root that builds .cache/bench/NAME.
func buildHost(name string, reuse bool, script string) (string, error) {
	root, err := filepath.Abs(filepath.Join("..", ".."))
	if err != nil {
		return "", err
	}
	program := filepath.Join(root, ".cache", "bench", name)
	if _, err := os.Stat(program); err == nil && reuse {
		return program, nil
	}
	cmd := exec.Command("bash", "-e", "-o", "pipefail", "-c", script)
	cmd.Dir, cmd.Env = root, append(os.Environ(), "OUT="+program)
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s: %w: %s", name, err, out)
	}
	return program, nil
}
