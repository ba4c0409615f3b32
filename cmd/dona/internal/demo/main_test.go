package demo

import (
	"os"
	"testing"

	"go.uber.org/goleak"

	"github.com/dodona-project/dodona/internal/process/spawn/spawntest"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m, goleak.Cleanup(func(code int) { spawntest.Clean(); os.Exit(code) }))
}
