//go:build linux

package chromium_test

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser/browsertest"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser/chromium"
	"github.com/dodona-project/dodona/internal/process/childproc"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// open shows a page with a script, and withholds all its requests.
func open(t *testing.T, b browser.Browser, script string) *browser.Page {
	t.Helper()
	tab, err := b.NewTab()
	must(t, err)
	defer tab.Close()
	page, err := tab.Open(browser.Visit{URL: "http://localhost/", Handler: func(_ context.Context, r *browser.Request) *browser.Response {
		if r.Kind != browser.Document {
			return nil
		}
		return &browser.Response{Status: 200, Header: http.Header{"Content-Type": {"text/html"}}, Body: []byte("<p>Hello</p><script>" + script + "</script>")}
	}})
	must(t, err)
	return page
}

func requireWorking(t *testing.T, b browser.Browser, script string) {
	t.Helper()
	if page := open(t, b, script); page.Text != "Hello" || len(page.Exceptions) > 0 {
		t.Errorf("got %+v", page)
	}
}

func TestRunawayPagesEnd(t *testing.T) {
	b := browsertest.Start(t)
	for name, script := range map[string]string{
		"loop":    `for (let n = 0; ; n++) n < 20 ? alert(n) : console.log(n)`,
		"heap":    `const kept = []; for (;;) kept.push(new Array(1e6).fill(0.5))`,
		"buffers": `const kept = []; while (kept.length < 40) kept.push(new Uint8Array(1e8))`,
	} {
		t.Run(name, func(t *testing.T) {
			if page := open(t, b, script); page.Crash == "" && len(page.Exceptions) == 0 {
				t.Errorf("got %+v", page)
			}
			requireWorking(t, b, "alert(1); prompt(2); print()")
		})
	}
}

// Without a limit, these messages would occupy the browser for minutes.
func TestPageThatFloodsTheConsole(t *testing.T) {
	page := open(t, browsertest.Start(t), `
		for (let n = 0; n < 2e6; n++) console.log(n);
		for (let n = 0; n < 2000; n++) console.error("failed", n)`)
	if page.Text != "Hello" || page.Crash != "" {
		t.Fatalf("got %+v", page)
	}
	if page.LoggedErrors != 1000 || page.ConsoleErrors[0] != "failed 0" {
		t.Errorf("got %d errors, want the first 1000: %q", page.LoggedErrors, page.ConsoleErrors)
	}
}

func TestPagesHaveNoNetwork(t *testing.T) {
	b := browsertest.Start(t)
	tcp, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	defer func() { must(t, tcp.Close()) }()
	udp, err := net.ListenPacket("udp", "127.0.0.1:0")
	must(t, err)
	defer func() { must(t, udp.Close()) }()

	requireWorking(t, b, strings.NewReplacer("TCP", tcp.Addr().String(), "UDP", udp.LocalAddr().String(), "RTCP", "RTCP").Replace(`
		new WebSocket("ws://TCP/");
		window.open("http://TCP/");
		new SharedWorker(URL.createObjectURL(new Blob(['fetch("http://TCP/")'])));
		document.head.innerHTML = '<link rel=preconnect href="http://TCP/">';
		const peer = new RTCPeerConnection({iceServers: [{urls: "stun:UDP"}, {urls: "turn:TCP?transport=tcp", username: "a", credential: "b"}]});
		peer.createDataChannel("a");
		peer.setLocalDescription();`))
	must(t, tcp.SetDeadline(time.Now().Add(time.Second)))
	if _, err := tcp.Accept(); err == nil {
		t.Error("the page has opened a connection")
	}
	must(t, udp.SetDeadline(time.Now().Add(time.Second)))
	if _, _, err := udp.ReadFrom(make([]byte, 1)); err == nil {
		t.Error("the page has sent a datagram")
	}
}

func TestContainerOfTheChart(t *testing.T) {
	browsertest.Program(t)
	pipes := t.TempDir()
	log, err := os.Create(t.TempDir() + "/log")
	must(t, err)
	cmd := exec.Command("sh", "../../../../../examples/deploy/helm/dodona/browser.sh", pipes)
	cmd.Env, cmd.Stdout, cmd.Stderr = []string{"HOME=" + t.TempDir(), "PATH=" + os.Getenv("PATH")}, log, log
	container, err := childproc.Start(cmd, slog.Default())
	must(t, err)
	defer container.Close()
	defer container.Kill()

	for range 2 { // the second starts only after the first has exited
		b, err := chromium.Connect(t.Context(), pipes)
		must(t, err)
		requireWorking(t, b, `console.error("confidential")`)
		b.Close()
	}
	logged, err := os.ReadFile(log.Name())
	must(t, err)
	if strings.Contains(string(logged), "confidential") {
		t.Errorf("the browser logs the messages of pages:\n%s", logged)
	}
}
