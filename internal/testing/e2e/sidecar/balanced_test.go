//go:build linux

package sidecar

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// A nodeKind is a server whose nodes are equal, and a request to which it responds with its port.
type nodeKind struct {
	command, request string
	port             *regexp.Regexp
}

var nodeKinds = map[string]nodeKind{
	"nats-server": {
		command: "nats-server --addr 127.0.0.1 --port {port}",
		request: "CONNECT {\"protocol\":1}\r\n", port: regexp.MustCompile(`^INFO .*"port":(\d+)`),
	},
	"redis-server": {
		command: "redis-server --bind 127.0.0.1 --protected-mode no --save '' --port {port}",
		request: "INFO server\r\n", port: regexp.MustCompile(`^tcp_port:(\d+)`),
	},
}

// A nodeSession is an open connection to the node with the given port.
type nodeSession struct {
	conn    net.Conn
	replies *bufio.Scanner
	port    string
}

func (s *system) openNode(kind nodeKind, address string) (*nodeSession, error) {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return nil, err
	}
	s.Cleanup(func() { _ = conn.Close() })
	s.Must(conn.SetDeadline(time.Now().Add(5 * time.Minute)))
	if _, err := io.WriteString(conn, kind.request); err != nil {
		return nil, err
	}
	session := &nodeSession{conn: conn, replies: bufio.NewScanner(conn)}
	for session.replies.Scan() {
		if match := kind.port.FindStringSubmatch(session.replies.Text()); match != nil {
			session.port = match[1]
			return session, nil
		}
	}
	return nil, fmt.Errorf("the connection has ended: %w", session.replies.Err())
}

func (n *nodeSession) respondsToPing() bool {
	_, _ = io.WriteString(n.conn, "PING\r\n") // the read fails too
	for n.replies.Scan() {
		if strings.HasSuffix(n.replies.Text(), "PONG") {
			return true
		}
	}
	return false
}

func TestEqualNodesAreBalancedAndFailOver(t *testing.T) {
	faults := map[string]func(node, dona *shell.Process){
		"node_stops":     func(node, _ *shell.Process) { node.Stop(systest.Patience) },
		"node_is_killed": func(node, _ *shell.Process) { node.Kill() },
		"dona_stops":     func(_, dona *shell.Process) { dona.Signal(syscall.SIGTERM) },
		"dona_is_killed": func(_, dona *shell.Process) { dona.Kill() },
	}
	for program, kind := range nodeKinds {
		for name, fault := range faults {
			t.Run(program+"/"+name, func(t *testing.T) { testFailover(newSystem(t, program), kind, fault) })
		}
	}
}

func testFailover(s *system, kind nodeKind, fault func(node, dona *shell.Process)) {
	ports := []string{s.Port(), s.Port(), s.Port()}
	var nodes, donas []*shell.Process
	for _, port := range ports {
		nodes = append(nodes, s.Background("node", "%s", strings.Replace(kind.command, "{port}", port, 1)))
		dona, _ := s.secure("bus", "--tcp --id node-"+port, "127.0.0.1:"+port)
		donas = append(donas, dona)
	}
	s.dona("share set bus --consumer pay")
	s.dona("policy set bus --strategy round-robin")
	_, local := s.caller("pay", "tcp:bus", "")
	sessions := map[string]*nodeSession{}
	systest.Eventually(s, func() error {
		session, err := s.openNode(kind, local)
		if err != nil {
			return err
		}
		sessions[session.port] = session
		if len(sessions) < len(ports) {
			return fmt.Errorf("only %d nodes have got a connection", len(sessions))
		}
		return nil
	})

	fault(nodes[0], donas[0])
	for i := range 10 {
		if _, err := s.openNode(kind, local); err != nil {
			s.Errorf("connection %d: %v", i, err)
		}
	}
	s.expectClosed(sessions[ports[0]].conn)
	for _, port := range ports[1:] {
		if !sessions[port].respondsToPing() {
			s.Errorf("the session with the node on port %s has ended", port)
		}
	}
}
