package sdnotify

import (
	"crypto/rand"
	"net"
	"slices"
	"testing"
	"time"
)

func TestReady(t *testing.T) {
	name := "@" + rand.Text()
	systemd, err := net.ListenPacket("unixgram", name)
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()
	t.Setenv(variable, name)
	Ready()
	_ = systemd.SetReadDeadline(time.Now().Add(time.Minute))
	message := make([]byte, 100)
	if n, _, err := systemd.ReadFrom(message); err != nil || string(message[:n]) != "READY=1" {
		t.Errorf("got %q, %v", message, err)
	}
}

func TestChildGetsTheSocketOnlyForAWatchdog(t *testing.T) {
	t.Setenv(variable, "@socket")
	for watchdog, want := range map[string]bool{"": false, "1000000": true} {
		t.Setenv("WATCHDOG_USEC", watchdog)
		if got := slices.Contains(ChildEnviron(), variable+"=@socket"); got != want {
			t.Errorf("WATCHDOG_USEC=%s: the child has the socket: %t", watchdog, got)
		}
	}
}
