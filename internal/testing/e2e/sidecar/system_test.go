//go:build linux

// Package sidecar tests --mtls, --call and --tcp of dona run and dona register, with a real host
// and applications that do not use the SDK.
package sidecar

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestMain(m *testing.M) { shell.Main(m) }

// A system is one host with mTLS and its generated settings.
type system struct {
	*shell.Sandbox
	cluster    *systest.Cluster
	identities map[string]string // directories by service
}

func newSystem(t *testing.T, tools ...string) *system {
	s := &system{Sandbox: shell.New(t, tools...), identities: map[string]string{}}
	s.cluster = s.StartClusterOn(nil, "", "host")
	s.Export("DONA_HOST="+s.cluster.Hosts[0].GRPC, "DONA_IDENTITY="+s.cluster.Admin)
	return s
}

func (s *system) dona(command string) string {
	s.Helper()
	return string(s.cluster.MustDona(command))
}

func (s *system) identity(service string) string {
	if s.identities[service] == "" {
		s.identities[service] = s.cluster.Enroll(service, "svc/"+service)
	}
	return s.identities[service]
}

// launch starts dona run or dona register with the service's identity.
func (s *system) launch(command, service, format string, args ...any) *shell.Process {
	p := s.Background(service, "dona %s %s --identity %s %s", command, service, s.identity(service), fmt.Sprintf(format, args...))
	s.Cleanup(func() {
		if s.Failed() {
			s.Logf("log of %s:\n%s", p.Name, p.Output())
		}
	})
	return p
}

// start is launch that waits for the registration.
func (s *system) start(command, service, format string, args ...any) *shell.Process {
	s.Helper()
	p := s.launch(command, service, format, args...)
	p.WaitForOutput("endpoint registered")
	return p
}

// secure puts an mTLS port in front of a server of the test, and returns its address.
func (s *system) secure(service, flags, server string) (*shell.Process, string) {
	s.Helper()
	address := s.Address()
	return s.start("register", service, "--variant v1 --mtls --address %s --app-address %s %s", address, server, flags), address
}

// caller returns the local port through which a service calls the target, which may start with tcp:.
func (s *system) caller(service, target, flags string) (*shell.Process, string) {
	s.Helper()
	local := s.Address()
	own := s.serveTCP(func(net.Conn) {})
	return s.start("register", service, "--variant v1 --address %s --call %s=%s %s", own, target, local, flags), local
}

func (s *system) listen() net.Listener {
	l, err := net.Listen("tcp", s.Address())
	s.Must(err)
	s.Cleanup(func() { _ = l.Close() })
	return l
}

// serveHTTP serves HTTP/1.1 and plaintext HTTP/2.
func (s *system) serveHTTP(handler http.HandlerFunc) (*http.Server, string) {
	l := s.listen()
	server := &http.Server{Handler: handler, Protocols: &http.Protocols{}, MaxHeaderValueCount: 1000}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	s.Cleanup(func() { _ = server.Close() })
	go func() { _ = server.Serve(l) }()
	return server, l.Addr().String()
}

// serveTCP closes each connection after its handler. Health checks connect too, and send nothing.
func (s *system) serveTCP(handle func(net.Conn)) string {
	l := s.listen()
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				handle(conn)
			}()
		}
	}()
	return l.Addr().String()
}

// greetAndEcho is a server that speaks first, as MySQL does.
func greetAndEcho(name string) func(net.Conn) {
	return func(conn net.Conn) {
		_, _ = fmt.Fprintln(conn, name)
		_, _ = io.Copy(conn, conn)
	}
}

func (s *system) dial(address string) *net.TCPConn {
	s.Helper()
	conn, err := net.Dial("tcp", address)
	s.Must(err)
	s.Cleanup(func() { _ = conn.Close() })
	s.Must(conn.SetDeadline(time.Now().Add(5 * time.Minute)))
	return conn.(*net.TCPConn)
}

// greeting returns the first line of a new connection, which stays open.
func (s *system) greeting(address string) (name string, _ *net.TCPConn, _ error) {
	conn, err := net.Dial("tcp", address)
	if err != nil { // a reset can overtake the end of the dial
		return "", nil, err
	}
	s.Cleanup(func() { _ = conn.Close() })
	s.Must(conn.SetDeadline(time.Now().Add(5 * time.Minute)))
	_, err = fmt.Fscanln(conn, &name)
	return name, conn.(*net.TCPConn), err
}

// session waits until a connection reaches the named server.
func (s *system) session(address, want string) (conn *net.TCPConn) {
	s.Helper()
	systest.Eventually(s, func() (err error) {
		var name string
		if name, conn, err = s.greeting(address); name != want {
			return fmt.Errorf("the greeting is %q, want %q: %w", name, want, err)
		}
		return nil
	})
	return conn
}

// send returns a response's status and body as one text, or the error's. header has names and values.
func send(transport http.RoundTripper, method, url, body string, header ...string) string {
	req, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		return err.Error()
	}
	for i := 0; i < len(header); i += 2 {
		req.Header[header[i]] = []string{header[i+1]}
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return err.Error()
	}
	return strings.TrimSpace(fmt.Sprint(resp.StatusCode, " ", string(text)))
}

// direct never repeats a request, so it hides no failure.
var direct = &http.Transport{DisableKeepAlives: true}

func get(url string, header ...string) string {
	return send(direct, http.MethodGet, url, "", header...)
}

func (s *system) expect(got, want string) {
	s.Helper()
	if got != want {
		s.Errorf("got %q, want %q", got, want)
	}
}

func (s *system) awaitResponse(url, prefix string, header ...string) {
	s.Helper()
	systest.Eventually(s, func() error {
		if got := get(url, header...); !strings.HasPrefix(got, prefix) {
			return fmt.Errorf("%s returns %q, want %q", url, got, prefix)
		}
		return nil
	})
}

// load sends POST requests, each of another user, until stop is called. stop counts the responses by text.
func (s *system) load(url string) (stop func() map[string]int) {
	var stopped atomic.Bool
	var user atomic.Int64
	var mu sync.Mutex
	var clients sync.WaitGroup
	responses := map[string]int{}
	for range 3 {
		clients.Go(func() {
			for pace := time.Tick(50 * time.Millisecond); !stopped.Load(); <-pace {
				response := send(direct, http.MethodPost, url, "order", "X-User", fmt.Sprint("user-", user.Add(1)))
				mu.Lock()
				responses[response]++
				mu.Unlock()
			}
		})
	}
	stop = func() map[string]int {
		stopped.Store(true)
		clients.Wait()
		return responses
	}
	s.Cleanup(func() { stop() })
	return stop
}

func (s *system) expectNoFailure(responses map[string]int) {
	s.Helper()
	if len(responses) == 0 {
		s.Error("no request was sent")
	}
	for response, count := range responses {
		if !strings.HasPrefix(response, "200") {
			s.Errorf("%d requests got %q", count, response)
		}
	}
}
