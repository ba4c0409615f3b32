//go:build linux

package scripts

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"golang.org/x/net/netutil"

	"github.com/dodona-project/dodona/internal/process/loopback"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const patience = time.Minute

type testKey struct{}

func test(ts *testscript.TestScript) *testing.T { return ts.Value(testKey{}).(*testing.T) }

var commands = map[string]func(ts *testscript.TestScript, negated bool, args []string){
	"address": address, "hostenv": hostenv, "server": server, "vendor": vendor, "expand": expand, "until": until, "gobuild": gobuild,
}

// address VARIABLE... sets each variable to a free address, and VARIABLE_IP and VARIABLE_PORT to its parts.
func address(ts *testscript.TestScript, _ bool, args []string) {
	for _, name := range args {
		setAddress(ts, name, free(ts))
	}
}

func free(ts *testscript.TestScript) string {
	address, err := loopback.Free()
	ts.Check(err)
	return address
}

func setAddress(ts *testscript.TestScript, name, address string) {
	host, port, err := net.SplitHostPort(address)
	ts.Check(err)
	ts.Setenv(name, address)
	ts.Setenv(name+"_IP", host)
	ts.Setenv(name+"_PORT", port)
}

// hostenv DIRECTORY configures the next dona-host, and points dona at it.
func hostenv(ts *testscript.TestScript, _ bool, args []string) {
	ts.Setenv("DONA_DATA_DIR", ts.MkAbs(args[0]))
	ts.Setenv("DONA_HTTP_LISTEN", free(ts))
	ts.Setenv("DONA_GRPC_LISTEN", free(ts))
	ts.Setenv("DONA_HOST", ts.Getenv("DONA_GRPC_LISTEN"))
}

// server VARIABLE [serial] starts an HTTP server that responds with that name, the method and the
// Via header. A serial one takes one connection at a time, like a single uWSGI worker.
func server(ts *testscript.TestScript, _ bool, args []string) {
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		_, _ = fmt.Fprintf(w, "%s %s via=%s\n", args[0], r.Method, r.Header.Get("Via"))
	}))
	if slices.Contains(args, "serial") {
		s.Listener = netutil.LimitListener(s.Listener, 1)
	}
	s.Start()
	ts.Defer(s.Close)
	setAddress(ts, args[0], s.Listener.Addr().String())
}

// vendor VARIABLE USERNAME PASSWORD starts an HTTP proxy whose health check reaches $SITE.
func vendor(ts *testscript.TestScript, _ bool, args []string) {
	p := proxytest.Start(test(ts), proxytest.Options{
		Protocol: controlplanev1.Proxy_PROTOCOL_HTTP, Username: args[1], Password: args[2],
		Hosts: map[string]string{"dodona-check.invalid:443": ts.Getenv("SITE")},
	}).Proxy()
	setAddress(ts, args[0], fmt.Sprintf("%s:%d", p.GetHost(), p.GetPort()))
}

// expand FILE... replaces the variables in files, and makes the files private.
func expand(ts *testscript.TestScript, _ bool, args []string) {
	for _, name := range args {
		ts.Check(os.WriteFile(ts.MkAbs(name), []byte(os.Expand(ts.ReadFile(name), ts.Getenv)), 0o600))
		ts.Check(os.Chmod(ts.MkAbs(name), 0o600))
	}
}

// until PATTERN COMMAND... repeats a query until it succeeds and its output matches or, if negated, does not.
func until(ts *testscript.TestScript, negated bool, args []string) {
	pattern := regexp.MustCompile(args[0])
	deadline := time.Now().Add(patience)
	for ts.Exec(args[1], args[2:]...) != nil || pattern.MatchString(ts.ReadFile("stdout")) == negated {
		if time.Now().After(deadline) {
			ts.Fatalf("no such result within %s", patience)
		}
		<-time.After(200 * time.Millisecond)
	}
}

// gobuild NAME builds NAME.go with the SDK under test.
func gobuild(ts *testscript.TestScript, _ bool, args []string) {
	name := ts.MkAbs(args[0])
	build := exec.CommandContext(test(ts).Context(), "go", "-C", ts.Getenv("SOURCE"), "build", "-ldflags=-s -w", "-o", name, name+".go")
	if out, err := build.CombinedOutput(); err != nil {
		ts.Fatalf("%v: %s", err, out)
	}
}
