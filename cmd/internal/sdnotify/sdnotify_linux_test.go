package sdnotify

import (
	"crypto/rand"
	"net"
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
