package tunnel

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

func TestMain(m *testing.M) { donatest.Main(m) }

// tcpService returns a snapshot whose endpoints have their addresses as IDs.
func tcpService(rules *donav1.ConnectionRules, addresses ...string) *donav1.ConfigSnapshot {
	rules.Tcp = true
	s := &donav1.ConfigSnapshot{Connection: rules}
	for _, address := range addresses {
		s.Endpoints = append(s.Endpoints, &donav1.Endpoint{Id: address, Address: address, Variant: "v1", LbWeight: 1})
	}
	return s
}

func withPrimary(address string) *donav1.ConfigSnapshot {
	return tcpService(&donav1.ConnectionRules{Primary: address}, address)
}

func serviceOf(n *donatest.Network) *client.Service {
	return (*client.Client)(n.Client).Service("checkout")
}

// startCaller returns its local port.
func startCaller(t *testing.T, n *donatest.Network) string {
	l := listen(t)
	ctx, cancel := context.WithCancel(t.Context())
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		NewCaller(Config{Log: slog.New(slog.NewTextHandler(t.Output(), nil))}, serviceOf(n)).Serve(ctx, l)
	}()
	t.Cleanup(func() {
		cancel()
		<-stopped
	})
	return l.Addr().String()
}

// unresponsive returns an address at which connecting hangs.
func unresponsive(t *testing.T) string {
	l := listen(t)
	raw, err := l.(*net.TCPListener).SyscallConn()
	must(t, err)
	must(t, raw.Control(func(fd uintptr) { dropAll(t, int(fd)) }))
	return l.Addr().String()
}

// greeter returns the address of a server that sends one line.
func greeter(t *testing.T) string {
	l := listen(t)
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			_, _ = fmt.Fprintln(conn, "hello")
			_ = conn.Close()
		}
	}()
	return l.Addr().String()
}

func expectGreeting(t *testing.T, local string, meanwhile func()) {
	t.Helper()
	conn, err := net.Dial("tcp", local)
	must(t, err)
	defer conn.Close()
	meanwhile()
	var greeting string
	_, err = fmt.Fscanln(conn, &greeting)
	must(t, err)
}

func TestAConnectionThatIsBeingOpenedFollowsThePrimary(t *testing.T) {
	n := donatest.NewRealTimeNetwork(t, withPrimary(unresponsive(t)))
	expectGreeting(t, startCaller(t, n), func() {
		time.Sleep(200 * time.Millisecond) // the test also passes if the caller has not begun
		n.Publish(withPrimary(greeter(t)))
	})
}

func TestABalancedConnectionPassesOverASilentEndpoint(t *testing.T) {
	long(t)
	n := donatest.NewRealTimeNetwork(t, tcpService(&donav1.ConnectionRules{Balanced: true}, unresponsive(t), greeter(t)))
	local := startCaller(t, n)
	for range 4 {
		expectGreeting(t, local, func() {})
	}
}

func TestOnlyAFormerPrimarysRefusalWaitsForTheSwitch(t *testing.T) {
	fenced := fenceRefusal{"old:1 is not the primary"}
	for name, c := range map[string]struct {
		cause             error
		switchAt, endedAt time.Duration
		want              string
	}{
		"switch":         {fenced, time.Second, time.Second, "new:1"},
		"no switch":      {fenced, 2 * switchDelay, switchDelay, ""},
		"another reason": {refusal("db is not shared with pay"), time.Second, 0, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := donatest.NewNetwork(t, withPrimary("old:1"))
				failed, err := serviceOf(n).Pick(t.Context(), decide.Request{})
				must(t, err)
				failed.Cancel()
				defer time.AfterFunc(c.switchAt, func() { n.Publish(withPrimary("new:1")) }).Stop()
				begin := time.Now()
				attempts := newFailover(serviceOf(n))
				next, _ := attempts.next(t.Context(), &failed, fmt.Errorf("endpoint: %w", c.cause))
				next.Cancel()
				if next.Endpoint.ID != c.want || time.Since(begin) != c.endedAt {
					t.Errorf("got %q after %s", next.Endpoint.ID, time.Since(begin))
				}
				time.Sleep(time.Millisecond) // for Publish
			})
		})
	}
}
