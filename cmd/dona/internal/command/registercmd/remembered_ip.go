package registercmd

import (
	"os"
	"path/filepath"

	"github.com/dodona-project/dodona/internal/text/atomicfile"
)

// rememberedIPFile is in the identity directory, which already has to outlast a restart.
const rememberedIPFile = "address"

// rememberIP returns the address for an instance to listen on. If no host can be resolved, ip is only a
// guess, and its callers, whom no host can update either, still use the address of its previous run.
func rememberIP(identityDir, ip string, guessed bool) string {
	if identityDir == "" {
		return ip
	}
	file := filepath.Join(identityDir, rememberedIPFile)
	previous, err := os.ReadFile(file)
	if guessed && err == nil && hasIP(string(previous)) {
		return string(previous)
	}
	if !guessed && string(previous) != ip && os.MkdirAll(identityDir, 0o700) == nil {
		_ = atomicfile.Write(file, []byte(ip)) // with a read-only directory, the guess remains
	}
	return ip
}
