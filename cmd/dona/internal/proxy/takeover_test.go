//go:build unix

package proxy_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/loopback"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// socketPath is short enough for a Unix socket, unlike a path in t.TempDir.
func socketPath(t *testing.T) string {
	dir, err := os.MkdirTemp("", "proxy")
	systest.Must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return filepath.Join(dir, "takeover")
}

func freeAddress(t *testing.T) string {
	address, err := loopback.Free()
	systest.Must(t, err)
	return address
}

// load sends requests on raw connections, because net/http would hide a loss by retrying.
type load struct {
	t    *testing.T
	sent atomic.Int64
	stop atomic.Bool
	work sync.WaitGroup
}

func (l *load) start(address, request, want string, keepAlive bool) {
	l.work.Go(func() {
		for !l.stop.Load() {
			if err := l.connection(address, request, want, keepAlive); err != nil {
				l.t.Errorf("%.14s with keep-alive %t: %v", request, keepAlive, err)
				l.stop.Store(true)
			}
		}
	})
}

func (l *load) connection(address, request, want string, keepAlive bool) error {
	// A stall of this length may outlast the proxy's wait for a request.
	stall := 10 * time.Second
	if keepAlive || strings.HasPrefix(request, "GET /readyz") {
		stall = time.Second
	}
	idle := time.Now()
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	// The proxy's idle period cannot begin before the previous request was sent.
	for r := bufio.NewReader(conn); ; {
		_ = conn.SetDeadline(time.Now().Add(systest.Patience))
		<-time.After(2 * time.Millisecond) // limits the load, and leaves the connection idle at times
		sending := time.Now()
		_, _ = io.WriteString(conn, request)   // the read reports a failure
		resp, err := http.ReadResponse(r, nil) //nolint:bodyclose // summary closes it
		if err != nil && time.Since(idle) > stall {
			l.t.Logf("the machine stalled, so the proxy may have closed an idle connection: %v", err)
			return nil
		}
		if got := summary(resp, err); got != want {
			return fmt.Errorf("got %q", got)
		}
		if idle = sending; strings.HasPrefix(request, "POST") {
			l.sent.Add(1)
		}
		if resp.Close || !keepAlive || l.stop.Load() {
			return nil
		}
	}
}

func (l *load) progress() {
	target := l.sent.Load() + 100
	systest.Until(l.t, "more requests", func() bool { return l.stop.Load() || l.sent.Load() >= target })
}

func TestTakeoverLosesNoRequest(t *testing.T) {
	long(t)
	var received atomic.Int64
	c := startCluster(t, nil)
	c.register("web", "v1", backend(t, nil, func(w http.ResponseWriter, r *http.Request) {
		received.Add(1)
		body, _ := io.ReadAll(r.Body)
		_, _ = w.Write(body)
	}))
	c.dona("ingress", "set", "web", "a.test")
	// A replaced proxy has no reason to wait for a load balancer.
	flags := []string{"--takeover-socket", socketPath(t), "--shutdown-delay", "1h"}
	p := c.proxy(flags...)
	l := &load{t: t}
	defer l.work.Wait()
	defer l.stop.Store(true)
	for n := range 6 {
		l.start(p.Listen, "POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 5\r\n\r\nhello", "200 hello", n%2 == 0)
	}
	l.start(p.Admin, "GET /readyz HTTP/1.1\r\nHost: a\r\n\r\n", "200 ok\n", false)
	for restarts := 3; restarts > 0; restarts-- {
		l.progress()
		if restarts == 1 {
			flags = flags[:2]
		}
		next := c.launch(flags...)
		equal(t, "addresses", next.Listen+" "+next.Admin, p.Listen+" "+p.Admin)
		p.wait()
		p = next
	}
	l.progress()
	l.stop.Store(true)
	l.work.Wait()
	equal(t, "delivered requests", received.Load(), l.sent.Load())
	t.Logf("%d POSTs", l.sent.Load())
}

func TestFailedTakeoverLeavesTheProxyRunning(t *testing.T) {
	path, file := socketPath(t), filepath.Join(t.TempDir(), "file")
	systest.Must(t, os.WriteFile(file, []byte("data"), 0o600))
	c, p := proxyTo(t, respond("ok"), "--takeover-socket", path)
	info, err := os.Stat(path)
	systest.Must(t, err)
	equal(t, "mode", info.Mode().Perm(), 0o600)
	for _, test := range [][]string{
		{"address already in use", "--listen", p.Listen},
		{"address already in use", "--listen", p.Listen, "--takeover-socket", socketPath(t)},
		{"the inherited socket listens on " + p.Listen, "--listen", p.Admin, "--takeover-socket", path},
		{"the running proxy keeps the port", "--listen", p.Listen, "--takeover-socket", path, "--host", freeAddress(t), "--timeout", "200ms"},
		{"--takeover-socket", "--listen", "127.0.0.1:0", "--takeover-socket", file},
	} {
		// On a busy machine, the short timeout can also expire before the listeners arrive.
		systest.Eventually(t, func() error {
			out, err := c.command(append([]string{"proxy", "--service", "web"}, test[1:]...)...).CombinedOutput()
			if err == nil || !strings.Contains(string(out), test[0]) {
				return fmt.Errorf("%v: %w: %s", test, err, out)
			}
			return nil
		})
		equal(t, "the running proxy", p.get("/"), "200 ok")
	}
	equal(t, "file at the socket's path", readFile(file), "data")
	p.terminate()
	p.wait()
	equal(t, "start with a leftover socket file", c.proxy("--service", "web", "--takeover-socket", path).get("/"), "200 ok")
}

func TestSocketActivation(t *testing.T) {
	activate := systest.Tool(t, "systemd-socket-activate")
	c := startCluster(t, nil)
	c.register("web", "v1", backend(t, nil, respond("ok")))
	start := func(names string, flags ...string) (p *process, cmd *exec.Cmd, stdout io.Reader) {
		p = &process{t: t, Listen: freeAddress(t), Admin: freeAddress(t)}
		cmd = exec.Command(activate, append([]string{"-l", p.Admin, "-l", p.Listen, "--fdname", names, "-E", asDona + "=1", "-E", patient,
			os.Args[0], "proxy", "--json", "--host", c.GRPC, "--service", "web", "--client-timeout", "1h"}, flags...)...)
		stdout, err := cmd.StdoutPipe()
		systest.Must(t, err)
		systest.Must(t, cmd.Start())
		t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
		return p, cmd, stdout
	}
	// The first connection starts the proxy, and waits in the queue until then.
	connect := func(p *process) (conn net.Conn) {
		systest.Eventually(t, func() (err error) { conn, err = net.Dial("tcp", p.Listen); return err })
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}

	p, cmd, _ := start("metrics:http")
	first := connect(p)
	systest.Until(t, "readiness", func() bool { return p.admin("/readyz") == "200 ok\n" })
	fmt.Fprint(first, "GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
	equal(t, "first connection", receive(first), "200 ok")
	systest.Must(t, cmd.Process.Signal(syscall.SIGTERM))
	systest.Must(t, cmd.Wait())

	for _, test := range [][]string{
		{"unexpected socket", "http:http"},
		{"the inherited socket listens on", "metrics:http", "--listen", freeAddress(t)},
		{"cannot be combined", "metrics:http", "--takeover-socket", socketPath(t)},
	} {
		p, _, stdout := start(test[1], test[2:]...)
		connect(p)
		var got struct{ Error struct{ Message string } }
		systest.Must(t, json.NewDecoder(stdout).Decode(&got))
		equal(t, got.Error.Message, strings.Contains(got.Error.Message, test[0]), true)
	}
}
