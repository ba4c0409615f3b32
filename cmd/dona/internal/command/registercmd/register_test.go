package registercmd

import (
	"net"
	"strconv"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/spec/limits"
)

// Without the lock, the instances of one variant would all pick the same port.
func TestReservedPortsAreDistinctBeforeTheyAreBound(t *testing.T) {
	seen := map[int]bool{}
	for range 200 {
		port, lock, err := reservePort("web v1", portCount/2)
		if err != nil || seen[port] {
			t.Fatalf("port %d is a duplicate or unavailable: %v", port, err)
		}
		t.Cleanup(func() { _ = lock.Close() })
		seen[port] = true
	}
	for port := range seen {
		listener, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(port))
		if err != nil {
			t.Fatal(err)
		}
		_ = listener.Close()
	}
}

func TestLocalHostsGiveALoopbackAddress(t *testing.T) {
	if ip, guessed, err := ownIP(t.Context(), "127.0.0.1:1,localhost:2"); ip != "127.0.0.1" || guessed {
		t.Errorf("got %q, %v", ip, err)
	}
}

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
