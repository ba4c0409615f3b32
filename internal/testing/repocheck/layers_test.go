package repocheck

import (
	"slices"
	"strings"
	"testing"
)

// hostLayers lists the directories of host/internal from the top layer down. Each layer also
// names its packages directly under host.
var hostLayers = []struct {
	name   string
	public []string
}{
	{"testing", nil},
	{"wiring", []string{".", "telemetry"}},
	{"api", []string{"api"}},
	{"domain", []string{"check", "delivery", "fsck", "identity", "pool", "rollout", "service"}},
	{"state", []string{"audit", "session", "snapshot", "store"}},
	{"support", []string{"config", "limits", "loopback", "refusal", "spawn"}},
}

// layerOf returns a directory's index in hostLayers, or -1.
func layerOf(dir string) int {
	if !below(dir, "host") {
		return -1
	}
	top := strings.Split(dir+"/.", "/")[1]
	for i, layer := range hostLayers {
		if below(dir, "host/internal/"+layer.name) || slices.Contains(layer.public, top) {
			return i
		}
	}
	return -1
}

// TestHostLayers checks that the host's source files import only their own and lower layers.
func TestHostLayers(t *testing.T) {
	for dir, p := range packages(t) {
		from := layerOf(dir)
		if from < 0 && below(dir, "host") {
			t.Errorf("%s is in no layer; move it into one of the directories of host/internal", dir)
		}
		for imported, files := range p.imports {
			to := layerOf(strings.TrimPrefix(imported, module+"/"))
			for _, file := range files {
				if to >= 0 && to < from && !strings.HasSuffix(file, "_test.go") {
					t.Errorf("%s imports %s, but the %s layer is below the %s layer", file, imported, hostLayers[from].name, hostLayers[to].name)
				}
			}
		}
	}
}
