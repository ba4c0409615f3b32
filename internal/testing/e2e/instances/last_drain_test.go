//go:build linux

package instances

import (
	"strings"
	"syscall"
	"testing"
)

func TestOnlyTheLastDrainIsShort(t *testing.T) {
	s := newSandbox(t, "python3")
	s.StartHost("--dev")
	busy := s.wrappedServer("v1", "--drain-timeout 1h --last-drain-timeout 10ms", "")
	s.openCall()
	other := s.wrappedServer("v2", "", "")
	busy.SignalGroup(syscall.SIGTERM)
	s.ExpectEndpoints(1, 1)
	s.Sh("sleep 1")
	if strings.Contains(busy.Output(), "stopping the command") {
		t.Fatal("a call was interrupted although another endpoint serves")
	}
	other.SignalGroup(syscall.SIGTERM)
	busy.WaitForOutput("no other endpoint can serve")
	busy.ExpectExit(0)
}
