package registercmd

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/limits"
)

func TestDefaultEndpointIDsAreValidAndDistinct(t *testing.T) {
	long := strings.Repeat("a.", 100)
	seen := map[string]bool{}
	for _, address := range []string{"127.0.0.1:80", "[::1]:80", "[::1]:81", long + "a:80", long + "b:80"} {
		id := defaultEndpointID(address)
		if err := limits.ID(id); err != nil || seen[id] {
			t.Errorf("%s: ID %q is a duplicate or invalid: %v", address, id, err)
		}
		seen[id] = true
	}
}
