//go:build linux

package sidecar

import (
	"os"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// These tests make dona write nftables rules, so each must run in a private network.

const serverIPv6, clientIPv6 = "fd00::1", "fd00::2"

// nodeServer logs its requests, and is healthy unless the file "unready" exists.
const nodeServer = `const fs = require('node:fs')
require('node:http').createServer((req, res) => {
  if (req.url != '/healthz') fs.appendFileSync('requests.log', req.url + '\n')
  res.statusCode = fs.existsSync('unready') ? 503 : 200
  res.end('charged')
}).listen(process.env.PORT, () => fs.writeFileSync('app.pid', process.pid + '\n'))`

// addDualStackMachine also writes the application server.js.
func (s *system) addDualStackMachine() *machine {
	for _, tool := range []string{"curl", "nft", "node", "python3", "setpriv"} {
		systest.Tool(s.T, tool)
	}
	s.Write("server.js", nodeServer)
	m := s.addMachine()
	s.Sh("ip address add %s/64 dev cable nodad; %s ip address add %s/64 dev cable nodad", serverIPv6, m.enter, clientIPv6)
	return m
}

// expectRefused requires curl's exit code for a refused connection, which a timeout does not have.
func (m *machine) expectRefused(urls ...string) {
	m.s.Helper()
	for _, url := range urls {
		m.s.MustPrint(7, "", m.enter+" curl -sS --noproxy '*' "+url)
	}
}

func (m *machine) expectResponse(url, text string) {
	m.s.Helper()
	m.s.MustPrint(0, text, m.enter+" curl -sS --noproxy '*' "+url)
}

func (s *system) awaitNoRules() {
	s.Helper()
	systest.Until(s, "the rule has ended", func() bool { return s.Sh("nft list tables") == "" })
}

// expectStopped waits until dona has stopped an exposed application, for a reason.
func expectStopped(p *shell.Process, reason string) {
	p.ExpectExit(1)
	p.WaitForOutput("where callers can bypass mTLS; make it listen only on 127.0.0.1:")
	p.WaitForOutput(reason)
}

func TestThePortOfANodeServerIsClosed(t *testing.T) {
	inPrivateNetwork(t, func(s *system) {
		m := s.addDualStackMachine()
		direct := []string{"http://" + serverIP + ":9100/direct", "http://[" + serverIPv6 + "]:9100/direct"}
		s.Write("unready", "")
		// The shell stays, so that Node.js is not dona's own child.
		pay := s.launch("run", "pay", "--variant v1 --mtls --address %s:8443 --app-address 127.0.0.1:9100 --health /healthz -- sh -c 'node server.js; true'", serverIP)
		pay.WaitForOutput("closed to other machines")
		m.expectRefused(direct...)
		s.Must(os.Remove(s.Path("unready")))
		pay.WaitForOutput("endpoint registered")

		_, local := s.caller("web", "pay", "")
		s.awaitResponse("http://"+local+"/mtls", "200 charged")
		s.expect(get("http://127.0.0.1:9100/loopback"), "200 charged")
		m.expectResponse("http://"+serverIP+":8443/plaintext", "pay requires mTLS")
		s.Sh("nft flush ruleset")
		m.expectRefused(direct...)
		s.expect(s.Read("requests.log"), "/mtls\n/loopback\n")
		if status := s.Sh("dona status pay"); strings.Contains(status, "exposed") {
			s.Errorf("the status has an exposed endpoint:\n%s", status)
		}

		pid := s.AwaitPID("app.pid")
		pay.Kill()
		s.awaitNoRules()
		systest.Until(s, "the application has ended with dona", func() bool {
			return s.Sh("ls /proc/%d/fd 2>/dev/null || true", pid) == ""
		})
	})
}
