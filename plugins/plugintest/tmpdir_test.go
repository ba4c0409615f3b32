package plugintest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLongTemporaryDirectory(t *testing.T) {
	long := filepath.Join(t.TempDir(), strings.Repeat("x", 100))
	if err := os.Mkdir(long, 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("TMPDIR", long)
	if result := perform(t.Context(), bad("passes", "analysis"), checkNamed(t, "start")); result.Problem != "" {
		t.Errorf("the plugin did not start: %s", result.Problem)
	}
}
