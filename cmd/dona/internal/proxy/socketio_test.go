//go:build linux

package proxy_test

import (
	"bufio"
	"fmt"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// Real clients wait through a long poll of 25 s. Successive requests alternate between two proxies.
func TestSocketIO(t *testing.T) {
	if os.Getenv("DONA_TEST_SITES") == "" {
		t.Skip("long test: run make test-sites")
	}
	node := systest.Tool(t, "node")
	c := startCluster(t, nil)
	flags := []string{"--service", "web", "--sticky"}
	proxies := []*process{c.proxy(flags...), c.proxy(flags...)}
	addReplica := func() {
		address := freeAddress(t)
		cmd := c.command("run", "web", "--variant", "v1", "--address", address, "--", node, "testdata/socketio/server.js", port(address))
		cmd.Stderr = t.Output()
		systest.Must(t, cmd.Start())
		t.Cleanup(func() { _, _ = cmd.Process.Signal(syscall.SIGTERM), cmd.Wait() })
		for _, p := range proxies {
			systest.Until(t, "the replica", func() bool { return p.get("/") == "200 "+port(address) })
		}
	}
	for range 3 {
		addReplica()
	}
	var requests atomic.Int64
	balancer := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: proxies[requests.Add(1)%2].Listen})
	}}
	clients := exec.Command(node, "testdata/socketio/clients.js", "http://"+backend(t, nil, balancer.ServeHTTP))
	stdin, err := clients.StdinPipe()
	systest.Must(t, err)
	stdout, err := clients.StdoutPipe()
	systest.Must(t, err)
	systest.Must(t, clients.Start())
	defer func() { _, _ = stdin.Close(), clients.Wait() }()
	lines := bufio.NewScanner(stdout)
	check := func(when string) {
		fmt.Fprintln(stdin)
		lines.Scan()
		equal(t, when, lines.Text(), "40 clients on 3 replicas")
	}
	check("at the start")
	addReplica()
	check("with a fourth replica")
	<-time.After(30 * time.Second)
	check("after a long poll")
}
