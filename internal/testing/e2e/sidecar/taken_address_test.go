//go:build linux

package sidecar

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

const (
	lostIP          = "10.9.0.5"
	lostWeb, lostDB = lostIP + ":8080", lostIP + ":5432"
)

// occupy gives the lost machine's address to a website and a database, which count the passwords that they get.
func (s *system) occupy(name string) (passwords *atomic.Int64, vanish func()) {
	s.Sh("ip address add %s/32 dev lo", lostIP)
	passwords = new(atomic.Int64)
	web, err := net.Listen("tcp", lostWeb)
	s.Must(err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			passwords.Add(1)
		}
		_, _ = io.WriteString(w, name)
	})}
	go func() { _ = server.Serve(web) }()
	db, err := net.Listen("tcp", lostDB)
	s.Must(err)
	go func() {
		for conn, err := db.Accept(); err == nil; conn, err = db.Accept() {
			if _, err := bufio.NewReader(conn).ReadString('\n'); err == nil {
				passwords.Add(1)
				_, _ = fmt.Fprintln(conn, name)
			}
			_ = conn.Close()
		}
	}()
	closeBoth := func() {
		_ = server.Close()
		_ = db.Close()
	}
	s.Cleanup(closeBoth)
	return passwords, func() {
		s.Sh("ip address del %s/32 dev lo", lostIP) // first, so that no caller sees a closed port
		closeBoth()
	}
}

func logInToDatabase(address string) (name string) {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return ""
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(systest.Patience))
	_, _ = fmt.Fprintln(conn, "password")
	_, _ = fmt.Fscanln(conn, &name)
	return name
}

func TestAnotherProgramTakesTheAddressOfALostMachine(t *testing.T) {
	for name, hostStops := range map[string]bool{"with a host": false, "without a host": true} {
		t.Run(name, func(t *testing.T) {
			inPrivateNetwork(t, func(s *system) { loseMachine(s, hostStops) })
		})
	}
}

func loseMachine(s *system, hostStops bool) {
	s.Sh("ip route add unreachable 10.9.0.0/24")
	register := func() []*shell.Process {
		return []*shell.Process{
			s.start("register", "web", "--variant v1 --address %s", lostWeb),
			s.start("register", "db", "--variant v1 --tcp --address %s", lostDB),
		}
	}
	_, vanish := s.occupy("original")
	agents := register()
	s.dona("share set db --consumer pay")
	_, db := s.caller("pay", "tcp:db", "")
	site := s.Address()
	s.Background("proxy", "dona proxy --service web --identity %s --listen %s", s.identity("edge"), site)
	logIn := func() string {
		return send(direct, http.MethodPost, "http://"+site+"/login", "password") + ", " + logInToDatabase(db)
	}
	awaitLogin := func(name string) {
		systest.Eventually(s, func() error {
			if got := logIn(); got != "200 "+name+", "+name {
				return fmt.Errorf("the logins returned %q, want %s", got, name)
			}
			return nil
		})
	}
	awaitLogin("original")

	vanish()
	for _, agent := range agents {
		agent.Kill()
	}
	systest.Eventually(s, func() error {
		if web, db := s.dona("status web"), s.dona("status db"); !strings.Contains(web, "silent") || !strings.Contains(db, "lost contact") {
			return fmt.Errorf("the endpoints are not silent:\n%s\n%s", web, db)
		}
		return nil
	})
	time.Sleep(3 * time.Second) // for the callers to learn of it
	host := s.cluster.Hosts[0]
	if hostStops {
		host.Process.Kill()
	}
	// The website has no visitors meanwhile, and the database's client keeps trying.
	for end := time.Now().Add(70 * time.Second); time.Now().Before(end); time.Sleep(time.Second) {
		logInToDatabase(db)
	}

	stolen, vanish := s.occupy("stranger")
	tryLogins := func() {
		for range 40 {
			logIn()
			time.Sleep(100 * time.Millisecond)
		}
	}
	tryLogins()
	if hostStops {
		host.Launch()
	}
	systest.Eventually(s, func() error {
		if status, err := s.cluster.Dona("status web"); err != nil || strings.Contains(string(status), lostWeb) {
			return fmt.Errorf("the host has not forgotten the endpoint, and the other program got %d passwords: %w\n%s", stolen.Load(), err, status)
		}
		return nil
	})
	tryLogins()
	if n := stolen.Load(); n > 0 {
		s.Errorf("the other program got %d passwords", n)
	}

	vanish()
	s.occupy("returned")
	register()
	awaitLogin("returned")
}
