//go:build faults && linux

package checker

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// link is a veth pair that is the only route out of a new network namespace. Its near
// end is in the test's namespace.
type link struct {
	t         *testing.T
	namespace string      // path
	inside    chan func() // runs on a thread in the namespace
	device    string      // the name of both ends
	nearIP    string
}

func newLink(t *testing.T) *link {
	t.Helper()
	l := &link{t: t, inside: make(chan func())}
	go func() {
		runtime.LockOSThread() // never unlocked, so that the thread exits with its namespace
		for f := range l.inside {
			f()
		}
	}()
	t.Cleanup(func() { close(l.inside) })
	var thread int
	var err error
	l.do(func() { thread, err = unix.Gettid(), unix.Unshare(unix.CLONE_NEWNET) })
	if err != nil {
		t.Skipf("cannot create a network namespace: %v", err)
	}
	l.namespace = fmt.Sprintf("/proc/%d/task/%d/ns/net", os.Getpid(), thread)
	// Creating the device reserves its /30 in a range that is never routed.
	subnet := 0
	for ; ; subnet += 4 {
		l.device = fmt.Sprint("dona", subnet)
		out, err := exec.Command("ip", "link", "add", l.device, "type", "veth", "peer", "name", l.device, "netns", strconv.Itoa(thread)).CombinedOutput()
		if err == nil {
			break
		}
		if subnet == 252 {
			t.Fatalf("ip link add: %v: %s", err, out)
		}
	}
	t.Cleanup(func() { l.near("link del DEV") })
	l.nearIP = fmt.Sprint("198.51.100.", subnet+1)
	l.near("addr add " + l.nearIP + "/30 dev DEV")
	l.far(fmt.Sprintf("addr add 198.51.100.%d/30 dev DEV", subnet+2))
	l.far("link set lo up")
	l.up()
	return l
}

// up enables both ends. With a permanent neighbor entry, a later cut of the near end is
// silent, as behind a router, and causes no "host unreachable" errors.
func (l *link) up() {
	l.near("link set DEV up")
	l.far("link set DEV up")
	device, err := net.InterfaceByName(l.device)
	systest.Must(l.t, err)
	l.far("neigh replace " + l.nearIP + " lladdr " + device.HardwareAddr.String() + " dev DEV nud permanent")
}

// do runs a function in the namespace.
func (l *link) do(f func()) {
	done := make(chan struct{})
	l.inside <- func() { defer close(done); f() }
	<-done
}

// near and far run ip(8) at one end of the link. DEV stands for the device.
func (l *link) near(args string) { l.run("ip " + args) }
func (l *link) far(args string)  { l.run("nsenter --net=" + l.namespace + " ip " + args) }

func (l *link) run(command string) {
	args := strings.Fields(strings.ReplaceAll(command, "DEV", l.device))
	if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
		l.t.Fatalf("%s: %v: %s", args, err, out)
	}
}

// expose returns a loopback address in the namespace that leads over the link to target.
// A checker accepts a plaintext control plane only on loopback.
func (l *link) expose(target string) string {
	near, err := net.Listen("tcp", l.nearIP+":0")
	systest.Must(l.t, err)
	var far net.Listener
	l.do(func() { far, err = net.Listen("tcp", "127.0.0.1:0") })
	systest.Must(l.t, err)
	l.relay(near, func() (net.Conn, error) { return net.Dial("tcp", target) })
	l.relay(far, func() (conn net.Conn, err error) {
		l.do(func() { conn, err = net.DialTimeout("tcp", near.Addr().String(), 2*time.Second) })
		return conn, err
	})
	return far.Addr().String()
}

// relay forwards connections until the test ends. systest.Relay cannot cross namespaces.
func (l *link) relay(listener net.Listener, dial func() (net.Conn, error)) {
	var all sync.WaitGroup
	all.Go(func() {
		for in, err := listener.Accept(); err == nil; in, err = listener.Accept() {
			all.Go(func() {
				defer in.Close()
				out, err := dial()
				if err != nil {
					return
				}
				defer out.Close()
				ctx, done := context.WithCancel(l.t.Context())
				all.Go(func() { _, _ = io.Copy(out, in); done() })
				all.Go(func() { _, _ = io.Copy(in, out); done() })
				<-ctx.Done()
			})
		}
	})
	l.t.Cleanup(func() {
		_ = listener.Close()
		all.Wait()
	})
}

// A checker that loses its own network changes no proxy's state, whatever the length of
// the outage. In a silent outage, checks time out and their reports arrive afterwards.
// The checker still detects a proxy that really dies.
func TestCheckerOffline(t *testing.T) {
	systest.Long(t)
	if os.Geteuid() != 0 {
		t.Skip("network namespaces require root")
	}
	systest.Tool(t, "ip")
	systest.Tool(t, "nsenter")
	for name, ip := range map[string]func(*link, string){"silent": (*link).near, "interface down": (*link).far} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, p := newLink(t), startPool(t, "--check-timeout", "3s")
			var proxies []*proxytest.Server
			var addresses []string
			for range 12 {
				s, err := proxytest.Listen(l.nearIP+":0", proxytest.Options{Protocol: controlplanev1.Proxy_PROTOCOL_HTTP})
				systest.Must(t, err)
				t.Cleanup(s.Close)
				proxies, addresses = append(proxies, s), append(addresses, address(s))
			}
			config := p.System.Write("checker.yaml", "controlPlane: {tls: {mode: disabled}}\nchecker: {drain: 1s}\n")
			p.System.Start("checker", nil, "nsenter", "--net="+l.namespace, p.System.Program("proxy-checker"), "-control-plane", l.expose(p.GRPC),
				"-checker-id", "far", "-instance-id", "far-1", "-config", config, "-log-level", "debug").WaitForOutput("registered")
			p.publish(addresses, "")
			p.await(12, "AVAILABLE")
			checks := func() (n int) {
				for _, s := range proxies {
					n += s.Accepted()
				}
				return n
			}
			expectAvailable := func(d time.Duration) {
				for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
					for _, s := range p.proxies("") {
						if s.State != controlplanev1.ProxyStatus_STATE_AVAILABLE {
							t.Fatalf("the checker's outage made a proxy %s: %s", s.State, s.LastError)
						}
					}
				}
			}
			for _, outage := range []time.Duration{700 * time.Millisecond, 2 * time.Second, 4 * time.Second, 9 * time.Second} {
				ip(l, "link set DEV down")
				expectAvailable(outage)
				l.up()
				before := checks()
				expectAvailable(4 * time.Second)
				systest.Until(t, "checks to resume", func() bool { return checks() > before+12 })
			}
			proxies[0].Close()
			p.await(1, "UNHEALTHY")
			if n := len(p.proxies("AVAILABLE")); n != 11 {
				t.Errorf("%d proxies are available, want 11", n)
			}
		})
	}
}
