//go:build linux

package sidecar

import (
	"net"
	"testing"
)

func TestAnotherProgramMayHaveTheApplicationsPortOnAnotherAddress(t *testing.T) {
	inPrivateNetwork(t, func(s *system) {
		s.Sh("ip address add %s/32 dev lo", serverIP)
		other, err := net.Listen("tcp", serverIP+":9109")
		s.Must(err)
		defer other.Close()
		s.Write("app.py", `import socket, sys, time
listeners = [socket.create_server((ip, int(sys.argv[1]))) for ip in sys.argv[2:]]
time.sleep(600)`)
		s.start("run", "web", "--variant v1 --mtls --app-address 127.0.0.1:9109 -- python3 app.py 9109 127.0.0.1")

		exposed := s.launch("run", "pay", "--variant v1 --mtls --app-address 127.0.0.1:9110 -- python3 app.py 9110 %s 127.0.0.1", serverIP)
		exposed.ExpectExit(1)
		exposed.WaitForOutput("listens on " + serverIP + ":9110, where callers can bypass mTLS")
	})
}
