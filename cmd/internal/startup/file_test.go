package startup_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/cmd/internal/startup"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/internal/spec/strict"
)

func TestSharedFile(t *testing.T) {
	name := filepath.Join(t.TempDir(), "dona.yaml")
	var dir string
	c := &startup.ControlPlane{Key: "checkerTLS"}
	read := func(text string) error {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return startup.ReadFile(name, strict.Fields{"controlPlane": c.Fields(name), "plugins": startup.Shared(strict.Fields{"dir": startup.Path(name, &dir)})})
	}
	for _, s := range config.Settings() {
		flat := fmt.Sprintf("%s: %q", s.Key, s.Default)
		depth := strings.Count(s.Key, ".")
		for _, text := range []string{flat, strings.Replace(flat, ".", ": {", depth) + strings.Repeat("}", depth)} {
			if err := read(text); err != nil {
				t.Errorf("%s: %v", text, err)
			}
		}
	}
	t.Setenv("STATE", "/state")
	if err := read("plugins: {strategy: {}}\nplugins.dir: ${STATE}/p\ngateway: {}\ncontrolPlane.tls.mode: Disabled"); err != nil || dir != "/state/p" || !c.Plain {
		t.Errorf("dir %q, plaintext %t: %v", dir, c.Plain, err)
	}
	for _, text := range []string{"datadir: x", "controlPlane: {tls: {mod: x}}", "plugins.dir: a\nplugins: {dir: b}"} {
		if read(text) == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}
