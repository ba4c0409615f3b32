package register

import (
	"net"
	"syscall"
	"testing"
)

func TestListenerThatClosesDuringTheScanIsNotForeign(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	listAndClose := func() map[string]bool {
		defer func() { _ = listener.Close() }()
		return listeners(listener.Addr().(*net.TCPAddr).Port)
	}
	if anyForeign(listAndClose, syscall.Getpgrp()) {
		t.Error("a listener of this process was attributed to another")
	}
}
