//go:build linux

package sidecar

import (
	"fmt"
	"net"
	"strings"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// An mTLS port connects as a remote client would, so a database behind one needs a rule for such
// clients. systest.StartPostgres has one, and systest.StartRedis has a password.

// startRedis starts redis-server or valkey-server on loopback, and returns its address. Behind an
// mTLS port, the flags must have a password or --protected-mode no.
func (s *system) startRedis(program, flags string) (*shell.Process, string) {
	s.Helper()
	port := s.Port()
	p := s.Background(program, "%s --bind 127.0.0.1 --port %s --save '' --dbfilename %[2]s.rdb %s", systest.Tool(s, program), port, flags)
	p.WaitForOutput("Ready to accept connections")
	return p, "127.0.0.1:" + port
}

// redis sends one command on a new connection, and returns the reply or the error's text.
func (s *system) redis(address, command string) string {
	host, port, err := net.SplitHostPort(address)
	s.Must(err)
	out, _ := s.Command(fmt.Sprintf("redis-cli -h %s -p %s %s", host, port, command)).CombinedOutput() // it has the error
	return strings.TrimSpace(string(out))
}
