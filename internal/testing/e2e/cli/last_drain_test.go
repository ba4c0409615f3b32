//go:build linux

package cli

import (
	"strings"
	"syscall"
	"testing"
)

func TestOnlyTheLastDrainIsShort(t *testing.T) {
	s := newSandbox(t, "python3")
	s.startHost("--dev")
	busy := s.wrappedServer("v1", "--drain-timeout 1h --last-drain-timeout 10ms", "")
	s.openCall()
	other := s.wrappedServer("v2", "", "")
	busy.signal(syscall.SIGTERM)
	s.expectEndpoints(1, 1)
	s.sh("sleep 1")
	if strings.Contains(busy.Output(), "stopping the command") {
		t.Fatal("a call was interrupted although another endpoint serves")
	}
	other.signal(syscall.SIGTERM)
	busy.WaitForOutput("no other endpoint can serve")
	busy.expectExit(0)
}
