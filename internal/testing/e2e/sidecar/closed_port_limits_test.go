//go:build linux

package sidecar

import (
	"net"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestAnApplicationThatIsReachableAroundMTLS(t *testing.T) {
	inPrivateNetwork(t, func(s *system) {
		m := s.addDualStackMachine()
		const withoutPrivilege = "setpriv --bounding-set -net_admin --inh-caps -net_admin --ambient-caps -net_admin"
		web := s.Background("web", "%s dona run web --identity %s --variant v1 --mtls -- node server.js", withoutPrivilege, s.identity("web"))
		expectStopped(web, "requires root or CAP_NET_ADMIN")

		// Replicas may need these addresses.
		s.start("run", "db", "--variant v1 --tcp --mtls --app-address 127.0.0.1:9101 -- node server.js")
		s.start("register", "pay", "--variant v1 --mtls --address 127.0.0.1:8443 --app-address 127.0.0.1:9102 -- env PORT=9102 node server.js")
		for service, port := range map[string]string{"db": ":9101", "pay": ":9102"} {
			s.UntilPrinted("yes, but exposed", "dona status "+service)
			m.expectResponse("http://"+serverIP+port, "charged")
		}
		s.expect(s.Sh("nft list tables"), "")
	})
}

func TestAClosedPortIsNoGapOnTheAuditorsPage(t *testing.T) {
	inPrivateNetwork(t, func(s *system) {
		s.addDualStackMachine()
		s.dona("region set eu-west --boundary eu")
		s.start("run", "pay", "--variant v1 --region eu-west --mtls -- node server.js")
		s.UntilPrinted("1 endpoint", "dona status pay")
		s.start("run", "db", "--variant v1 --region eu-west --tcp --mtls -- node server.js")
		page := "rm -rf audit; dona attest fetch --all --out audit; dona attest verify audit --no-memory --boundary eu --key " +
			s.cluster.Hosts[0].DataDir + "/attestation.pem | grep 'Reachable without mTLS'"
		s.AwaitOutput(page, "mTLS: db")
		if gaps := s.Sh("%s", page); strings.Contains(gaps, "mTLS: pay") || !strings.Contains(gaps, "mTLS: db") {
			s.Errorf("only db is reachable without mTLS, but the page has:\n%s", gaps)
		}
	})
}

func TestAPortIsNotClosedForAnotherProcess(t *testing.T) {
	inPrivateNetwork(t, func(s *system) {
		s.addDualStackMachine()
		const reason = "a process outside the command's process group has it"

		// As with a container engine's monitor, a process that would outlive dona shares the socket.
		s.Write("engine.py", `import os, socket, subprocess, time
listener = socket.socket()
monitor = subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=[listener.fileno()], start_new_session=True)
listener.bind(("0.0.0.0", int(os.environ["PORT"])))
listener.listen()
time.sleep(600)`)
		expectStopped(s.launch("run", "web", "--variant v1 --mtls -- python3 engine.py"), reason)

		other, err := net.Listen("tcp6", "["+serverIPv6+"]:9103")
		s.Must(err)
		defer other.Close()
		expectStopped(s.launch("run", "pay", "--variant v1 --mtls --app-address 127.0.0.1:9103 -- python3 -m http.server -b 0.0.0.0 9103"), reason)
		s.awaitNoRules()
	})
}

func TestAClosedPortSparesTheMTLSPortWithItsNumber(t *testing.T) {
	inPrivateNetwork(t, func(s *system) {
		m := s.addDualStackMachine()
		s.Write("app.py", `import socket, sys, time
listener = socket.create_server((sys.argv[1], int(sys.argv[2])), family=socket.getaddrinfo(sys.argv[1], 0)[0][0])
while True: listener.accept()[0].close()`)
		const v4, v6 = "http://" + serverIP, "http://[" + serverIPv6 + "]"
		pay := s.start("run", "pay", "--variant v1 --mtls --address '[%s]:9104' --app-address 127.0.0.1:9104 -- python3 app.py 0.0.0.0 9104", serverIPv6)
		m.expectRefused(v4 + ":9104")
		m.expectResponse(v6+":9104", "pay requires mTLS")

		web := s.start("run", "web", "--variant v1 --mtls --address %s:9105 --app-address '[::1]:9105' -- python3 app.py :: 9105", serverIP)
		m.expectRefused(v6 + ":9105")
		m.expectResponse(v4+":9105", "web requires mTLS")

		pay.Stop(systest.Patience)
		web.Stop(systest.Patience)
		s.awaitNoRules()
	})
}

func TestClosingAPortEndsItsConnections(t *testing.T) {
	inPrivateNetwork(t, func(s *system) {
		m := s.addDualStackMachine()
		pay := s.launch("run", "pay", "--variant v1 --mtls --app-address 127.0.0.1:9106 -- "+
			"sh -c 'echo waiting; until [ -e listen ]; do sleep 0.1; done; exec node server.js'")
		pay.WaitForOutput("waiting")
		s.Must(syscall.Kill(pay.PID(), syscall.SIGSTOP)) // so that the client comes before the rule
		s.Write("listen", "")
		s.AwaitPID("app.pid")
		s.Write("client.py", `import os, socket, sys, time
conn = socket.create_connection((sys.argv[1], 9106))
print("connected", flush=True)
while not os.path.exists("send"): time.sleep(0.1)
conn.sendall(b"GET /early HTTP/1.0\r\n\r\n")
conn.recv(1)`)
		client := s.Background("client", "%s python3 client.py %s", m.enter, serverIP)
		client.WaitForOutput("connected")
		s.Must(syscall.Kill(pay.PID(), syscall.SIGCONT))
		pay.WaitForOutput("closed to other machines")

		s.Write("send", "")
		client.ExpectExit(1)
		client.WaitForOutput("ConnectionResetError")
		s.expect(get("http://127.0.0.1:9106/loopback"), "200 charged")
		s.expect(s.Read("requests.log"), "/loopback\n")
	})
}
