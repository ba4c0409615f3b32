//go:build linux

package sidecar

import (
	"bufio"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// A switchover is two Redis servers as the service db, and a caller that can be cut off from the host.
type switchover struct {
	*system
	first, second string // the servers' own addresses
	firstPort     *shell.Process
	firstLink     *systest.Relay
	callerLink    *systest.Relay
	local         string // the caller's port
}

func newSwitchover(t *testing.T, mtls bool) *switchover {
	s := &switchover{system: newSystem(t, "redis-server", "redis-cli")}
	host := s.cluster.Hosts[0].GRPC
	s.firstLink, s.callerLink = s.cluster.Relay(host), s.cluster.Relay(host)
	_, s.first = s.startRedis("redis-server", "--protected-mode no")
	_, s.second = s.startRedis("redis-server", "--protected-mode no")
	register := func(flags, server string) *shell.Process {
		if !mtls {
			return s.start("register", "db", "--variant v1 --address %s %s", server, flags)
		}
		p, _ := s.secure("db", flags, server)
		return p
	}
	s.firstPort = register("--tcp --id first --host "+s.firstLink.Address, s.first)
	register("--tcp --id second", s.second)
	s.dona("share set db --consumer cutoff,connected")
	_, s.local = s.caller("cutoff", "tcp:db", "--host "+s.callerLink.Address)
	s.awaitRow(s.local, s.first)
	return s
}

func dropAll(link *systest.Relay) {
	link.Impair(systest.Impairment{Drop: true}, systest.Impairment{Drop: true})
}

func (s *switchover) rows(server string) int {
	s.Helper()
	count, err := strconv.Atoi(s.redis(server, "llen rows"))
	s.Must(err)
	return count
}

// awaitRow writes through a caller's port until a row arrives at the server.
func (s *switchover) awaitRow(local, server string) {
	s.Helper()
	before := s.rows(server)
	systest.Eventually(s, func() error {
		reply := s.redis(local, "rpush rows x")
		if s.rows(server) == before {
			return fmt.Errorf("no row has arrived; the reply is %q", reply)
		}
		return nil
	})
}

// expectNoRow writes through the cut-off caller on new connections.
func (s *switchover) expectNoRow() {
	s.Helper()
	before := s.rows(s.first)
	var writers sync.WaitGroup
	for range 10 {
		writers.Go(func() { s.redis(s.local, "rpush rows x") })
	}
	writers.Wait()
	if added := s.rows(s.first) - before; added != 0 {
		s.Errorf("the former primary took %d of 10 rows", added)
	}
}

func pushRow(session net.Conn) error {
	if _, err := fmt.Fprint(session, "rpush rows x\r\n"); err != nil {
		return err
	}
	_, err := bufio.NewReader(session).ReadString('\n')
	return err
}

func TestTheFormerPrimaryRefusesACallerThatMissedTheSwitch(t *testing.T) {
	s := newSwitchover(t, true)
	_, connected := s.caller("connected", "tcp:db", "")
	s.awaitRow(connected, s.first)
	pooled := s.dial(s.local)
	s.Must(pushRow(pooled))

	dropAll(s.callerLink)
	if output := s.Sh("dona policy set db --primary second 2>&1"); strings.Contains(output, "not fenced") {
		t.Errorf("the switch printed:\n%s", output)
	}
	if pushRow(pooled) == nil {
		t.Error("an open session wrote to the former primary")
	}
	s.expectNoRow()
	s.awaitRow(connected, s.second)

	// The fence outlasts a restart without hosts.
	dropAll(s.firstLink)
	s.firstPort.Kill()
	s.Must(s.firstPort.Start())
	systest.Eventually(s, func() error {
		s.expectNoRow()
		if refusals := strings.Count(s.firstPort.Output(), "first is not the primary"); refusals <= 10 {
			return fmt.Errorf("the port has logged %d refusals", refusals)
		}
		return nil
	})

	s.callerLink.Impair(systest.Impairment{}, systest.Impairment{})
	s.awaitRow(s.local, s.second)
}

func TestAnUnfencedSwitchNeedsEveryCaller(t *testing.T) {
	for name, mtls := range map[string]bool{"plaintext": false, "the former primary is cut off": true} {
		t.Run(name, func(t *testing.T) {
			s := newSwitchover(t, mtls)
			_, connected := s.caller("connected", "tcp:db", "")
			s.awaitRow(connected, s.first)
			if mtls {
				dropAll(s.firstLink)
			}
			dropAll(s.callerLink)

			command := s.Command("dona policy set db --primary second")
			output, _ := command.CombinedOutput() // the exit code is checked below
			namesCaller := strings.Contains(string(output), "cutoff on ")
			if command.ProcessState.ExitCode() != 5 || !namesCaller {
				t.Errorf("exit code %d:\n%s", command.ProcessState.ExitCode(), output)
			}
			s.awaitRow(connected, s.second)
			s.awaitRow(s.local, s.first) // as the command has said

			s.callerLink.Impair(systest.Impairment{}, systest.Impairment{})
			s.awaitRow(s.local, s.second)
			s.AwaitOutput("dona policy set db --primary second >/dev/null 2>warnings && cat warnings", "the former primary first is not fenced")
		})
	}
}

func TestTheNewPrimaryWaitsForOneThatCannotConfirm(t *testing.T) {
	s := newSwitchover(t, true)
	dropAll(s.firstLink)
	start := time.Now()
	s.Background("switch", "dona policy set db --primary second")
	s.awaitRow(s.local, s.second)
	if waited := time.Since(start); waited < 3*time.Second {
		t.Errorf("the new primary accepted a session after %s", waited)
	}
}

func TestRemovingACallerNamesAPrimaryThatCannotKnow(t *testing.T) {
	s := newSwitchover(t, true)
	dropAll(s.firstLink)
	s.firstLink.Disconnect()
	s.AwaitOutput("dona status db 2>&1", "lost contact")
	s.MustPrint(0, "may still admit callers by an earlier rule: first", "dona share remove db --consumer connected")
}
