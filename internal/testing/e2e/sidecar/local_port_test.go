//go:build linux

package sidecar

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// A counter counts what a server has received. It is safe for concurrent use.
type counter struct {
	mu     sync.Mutex
	counts map[string]int
}

func (t *counter) add(key string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.counts == nil {
		t.counts = map[string]int{}
	}
	t.counts[key]++
}

func (t *counter) of(key string) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.counts[key]
}

// lender has an HTTP and a TCP service that only web may call. They count requests by path, and
// connections by their first line.
type lender struct {
	*system
	received   counter
	ledger, db string // for the local ports of web
}

func newLender(t *testing.T, tools ...string) *lender {
	l := &lender{system: newSystem(t, tools...)}
	l.Export("KUBERNETES_SERVICE_HOST=")
	l.ledger, l.db = l.Address(), l.Address()
	_, app := l.serveHTTP(func(w http.ResponseWriter, r *http.Request) {
		l.received.add(r.URL.Path)
		w.Header().Set("Access-Control-Allow-Origin", "*")
		w.Header().Set("Access-Control-Allow-Headers", "*")
	})
	l.secure("ledger", "", app)
	l.secure("db", "--tcp", l.serveTCP(func(conn net.Conn) {
		var line string
		if _, err := fmt.Fscanln(conn, &line); err == nil {
			l.received.add(line)
		}
	}))
	l.dona("share set ledger --consumer web")
	l.dona("share set db --consumer web")
	return l
}

func (l *lender) calls() string { return "--call ledger=" + l.ledger + " --call tcp:db=" + l.db }

// as returns the start of a command that runs as another user.
func as(uid int) string { return fmt.Sprintf("setpriv --reuid %d --regid %[1]d --clear-groups", uid) }

const nobody, applicationUser, workerUser = 65534, 61001, 61002

func newLenderWithUsers(t *testing.T) *lender {
	if os.Geteuid() != 0 {
		t.Skip("requires root, to start the processes of other users")
	}
	return newLender(t, "setpriv", "curl", "/usr/bin/python3")
}

// callAs makes ten requests and ten connections, which the servers count under /name and name.
func (l *lender) callAs(uid int, name string) (responses string) {
	host, port, _ := strings.Cut(l.db, ":")
	script := fmt.Sprintf(`for i in $(seq 10); do curl -s --noproxy '*' -d x http://%s/%s; (exec 3<>/dev/tcp/%s/%s; echo %[2]s >&3; cat <&3) 2>/dev/null; done; true`,
		l.ledger, name, host, port)
	return l.Sh("%s bash %s", as(uid), "<<'END'\n"+script+"\nEND")
}

func (l *lender) expectReceived(name string, want int) {
	l.Helper()
	if requests, sessions := l.received.of("/"+name), l.received.of(name); requests != want || sessions != want {
		l.Errorf("%s: the servers got %d requests and %d sessions, want %d of each", name, requests, sessions, want)
	}
}

func (l *lender) awaitPorts() {
	l.awaitResponse("http://"+l.ledger, "200")
	systest.Until(l, "a session", func() bool {
		conn, err := net.Dial("tcp", l.db)
		if err == nil {
			_, _ = io.WriteString(conn, "ready\n")
			_, _ = io.Copy(io.Discard, conn)
			_ = conn.Close()
		}
		return l.received.of("ready") > 0
	})
}

// forkingServer listens as its own user. Its worker then changes to another, as those of nginx do.
const forkingServer = `/usr/bin/python3 -c '
import os, socket, sys
listener = socket.create_server(("127.0.0.1", int(sys.argv[1])))
if os.fork() == 0:
    os.setuid(int(sys.argv[2]))
    print("worker", os.getpid(), "started", flush=True)
while True:
    listener.accept()[0].close()
'`

func TestLocalPortsAdmitOnlyTheApplicationsUsers(t *testing.T) {
	l := newLenderWithUsers(t)
	web := l.start("run", "web", "--variant v1 %s -- %s {port} %d", l.calls(), forkingServer, workerUser)
	web.WaitForOutput(" started\n")
	l.awaitPorts()

	if responses := l.callAs(nobody, "nobody"); !strings.Contains(responses, "user 65534 is not root") {
		t.Errorf("nobody got %q", responses)
	}
	l.expectReceived("nobody", 0)
	web.WaitForOutput("give --call the path of a Unix socket")
	l.callAs(workerUser, "worker")
	l.expectReceived("worker", 10)
	l.callAs(0, "root")
	l.expectReceived("root", 10)

	// Java connects to an IPv4 address from an IPv6 socket.
	const dualStack = `import socket, sys; s = socket.socket(socket.AF_INET6); s.connect(("::ffff:127.0.0.1", int(sys.argv[1]))); s.send(b"java\n"); s.recv(1)`
	_, dbPort, _ := strings.Cut(l.db, ":")
	l.Sh("%s /usr/bin/python3 -c '%s' %s", as(workerUser), dualStack, dbPort)
	if n := l.received.of("java"); n != 1 {
		t.Errorf("the server got %d sessions from an IPv6 socket", n)
	}

	// These close their sockets before dona can look at them, and may then seem to be root's.
	l.Sh("%s bash -c 'for i in $(seq 100); do echo hasty >/dev/tcp/127.0.0.1/%s; done 2>/dev/null; true'", as(nobody), dbPort)
	l.callAs(workerUser, "later")
	l.expectReceived("later", 10)
	l.expectReceived("hasty", 0)
}

func TestLocalPortsWithoutACommandAdmitTheListenersUser(t *testing.T) {
	l := newLenderWithUsers(t)
	address := l.Address()
	_, port, _ := strings.Cut(address, ":")
	app := l.Background("app", "%s %s %s %d", as(applicationUser), forkingServer, port, applicationUser)
	l.start("register", "web", "--variant v1 --address %s %s", address, l.calls())
	l.awaitPorts()
	l.callAs(applicationUser, "application")
	l.expectReceived("application", 10)
	l.callAs(nobody, "nobody")
	l.expectReceived("nobody", 0)

	app.Kill()
	systest.Until(t, "the application's port to close", func() bool {
		conn, err := net.Dial("tcp", address)
		return err != nil || conn.Close() != nil
	})
	l.Background("successor", "%s %s %s %d", as(nobody), forkingServer, port, nobody).WaitForOutput(" started\n")
	l.callAs(nobody, "successor")
	l.expectReceived("successor", 0)
}

func TestLocalPortsWithoutACommandAdmitTheListenersWorkers(t *testing.T) {
	l := newLenderWithUsers(t)
	address := l.Address()
	_, port, _ := strings.Cut(address, ":")
	l.Background("app", "%s %s %d", forkingServer, port, workerUser).WaitForOutput(" started\n")
	l.start("register", "web", "--variant v1 --address %s %s", address, l.calls())
	l.awaitPorts()
	l.callAs(workerUser, "worker")
	l.expectReceived("worker", 10)
}

func TestLocalPortsInAPodAdmitEveryContainer(t *testing.T) {
	l := newLenderWithUsers(t)
	l.Export("KUBERNETES_SERVICE_HOST=127.0.0.1")
	l.start("register", "web", "--variant v1 --address %s %s", l.serveTCP(func(net.Conn) {}), l.calls())
	l.awaitPorts()
	l.callAs(nobody, "container")
	l.expectReceived("container", 10)
}

// page calls the port in every way that a page can, and then requests /done. The browser resolves each
// name under .test to loopback, as after DNS rebinding.
const page = `<script type="module">
const attempts = [];
for (const host of ["127.0.0.1", "localhost", "0.0.0.0", "page.test"]) {
	const at = "://" + host + ":%s/page";
	attempts.push(
		fetch("http" + at, {method: "POST", mode: "no-cors", body: "x"}),
		fetch("http" + at, {mode: "no-cors", referrerPolicy: "no-referrer"}),
		fetch("http" + at, {method: "POST", headers: {"X-Forwarded-For": "10.0.0.1"}}),
		new Promise(done => { new WebSocket("ws" + at).onclose = done }));
}
await Promise.allSettled(attempts);
await fetch("/done");
</script>`

func TestLocalPortsRejectWebPages(t *testing.T) {
	l := newLender(t, "chromium")
	web := l.start("register", "web", "--variant v1 --address %s %s", l.serveTCP(func(net.Conn) {}), l.calls())
	l.awaitPorts()
	_, port, _ := strings.Cut(l.ledger, ":")
	var loaded counter
	_, site := l.serveHTTP(func(w http.ResponseWriter, r *http.Request) {
		loaded.add(r.Host + r.URL.Path)
		w.Header().Set("Content-Type", "text/html")
		_, _ = fmt.Fprintf(w, page, port)
	})
	visit := func(url string, isDone func() bool) {
		ctx, cancel := context.WithCancel(t.Context())
		browser := exec.CommandContext(ctx, systest.Tool(t, "chromium"), "--headless", "--no-sandbox", "--no-proxy-server", "--remote-debugging-port=0",
			"--user-data-dir="+l.Path(fmt.Sprintf("profile-%x", url)), "--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost, EXCLUDE 0.0.0.0", url)
		browser.Cancel = func() error { return browser.Process.Signal(os.Interrupt) }
		l.Must(browser.Start())
		defer func() {
			cancel()
			_ = browser.Wait() // it reports the signal
		}()
		systest.Until(t, "the browser to finish "+url, isDone)
	}
	for _, host := range []string{site, strings.Replace(site, "127.0.0.1", "page.test", 1)} {
		visit("http://"+host, func() bool { return loaded.of(host+"/done") > 0 })
	}
	if n := l.received.of("/page"); n > 0 {
		t.Errorf("%d requests of a page have reached the service", n)
	}
	web.WaitForOutput("a page of another site")

	visit("http://"+l.ledger+"/typed", func() bool { return l.received.of("/typed") > 0 })
	forwarded := []string{"User-Agent", "Mozilla/5.0", "Sec-Fetch-Site", "cross-site", "Origin", "https://other.test", "X-Forwarded-For", "192.0.2.1"}
	l.expect(get("http://"+l.ledger, forwarded...), "200")
}
