//go:build !race

package proxy_test

import (
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"runtime"
	"runtime/pprof"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// profileSocket is the variable that makes a proxy serve one profile of its allocations.
const profileSocket = "TEST_PROFILE_SOCKET"

func init() {
	if path := os.Getenv(profileSocket); path != "" {
		runtime.MemProfileRate = 0
		listener, err := net.Listen("unix", path)
		if err != nil {
			log.Fatal(err)
		}
		go func() {
			if err := serveProfile(listener); err != nil {
				log.Fatal(err)
			}
		}()
	}
}

// serveProfile records every allocation from a client's connection until the client stops writing.
func serveProfile(listener net.Listener) error {
	conn, err := listener.Accept()
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	runtime.MemProfileRate = 1
	if _, err := conn.Write([]byte{0}); err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, conn); err != nil {
		return err
	}
	runtime.MemProfileRate = 0
	runtime.GC() // publishes the records
	return pprof.Lookup("allocs").WriteTo(conn, 1)
}

// allocationsDuring returns how often the proxy with that socket has allocated, by stack.
func allocationsDuring(t *testing.T, socket string, work func()) map[string]int {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: socket})
	systest.Must(t, err)
	defer func() { _ = conn.Close() }()
	_, err = conn.Read(make([]byte, 1))
	systest.Must(t, err)
	work()
	systest.Must(t, conn.CloseWrite())
	profile, err := io.ReadAll(conn)
	systest.Must(t, err)

	_, records, _ := strings.Cut(string(profile), "\n")
	records, _, _ = strings.Cut(records, "# runtime.MemStats")
	counts := map[string]int{}
	for record := range strings.SplitSeq(strings.TrimSpace(records), "\n\n") {
		header, stack, _ := strings.Cut(record, "\n")
		var liveObjects, liveBytes, objects int
		_, err := fmt.Sscanf(header, "%d: %d [%d:", &liveObjects, &liveBytes, &objects)
		systest.Must(t, err)
		counts[stack] += objects
	}
	return counts
}
