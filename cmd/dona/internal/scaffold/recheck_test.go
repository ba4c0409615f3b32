//go:build unix

package scaffold

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/plugins/plugintest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// greet returns the address of a server that sends a line and closes, and its count of connections.
func (a *author) greet() (string, *atomic.Int32) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	systest.Must(a, err)
	a.Cleanup(func() { _ = listener.Close() })
	accepted := new(atomic.Int32)
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			accepted.Add(1)
			_, _ = io.WriteString(conn, "up\n")
			_ = conn.Close()
		}
	}()
	return listener.Addr().String(), accepted
}

// expectCheck calls the built probe, and matches its reply against a pattern.
func (a *author) expectCheck(request *pluginv1.CheckRequest, timeout time.Duration, want string) {
	a.Helper()
	request.Level, request.Timeout = controlplanev1.CheckLevel_CHECK_LEVEL_BASIC, durationpb.New(timeout)
	reply, log, err := plugintest.Call(a.Context(), plugintest.Command(a.system.Path("mine/bin/mine")), nil, request)
	if got := fmt.Sprint(reply); err != nil || !regexp.MustCompile(want).MatchString(got) {
		a.Errorf("%v: got %s, %v; want %s\n%s", request, got, err, want, strings.Join(log, "\n"))
	}
}

func TestOpaqueErrors(t *testing.T) {
	forEachLanguage(t, []string{Python, Node}, func(a *author) {
		a.create("probe")
		if a.lang == Node {
			a.succeeds("cd mine; npm install --no-audit ioredis@5", "")
		}
		source, err := os.ReadFile("testdata/opaque" + filepath.Ext(MainFiles[a.lang]))
		systest.Must(a, err)
		a.system.Write("mine/"+MainFiles[a.lang], string(source))
		a.succeeds("make -C mine", "built")

		secure := httptest.NewTLSServer(http.NotFoundHandler())
		defer secure.Close()
		closed, silent, closing := a.system.Address(), a.listen(false), a.listen(true)
		greeting, _ := a.greet()
		denied, connections := a.greet()
		at := func(host, address string) string {
			return fmt.Sprint(host, ":", netip.MustParseAddrPort(address).Port())
		}
		const refused, reset, inconclusive = "FAILURE.*REFUSED", "FAILURE.*RESET", "INCONCLUSIVE.*opaque"
		for _, c := range []struct{ behavior, address, want string }{
			{"dial", closed, refused + ".*opaque"},
			{"dial", at("localhost", closed), refused},
			{"dial", closing, reset + ".*opaque"},
			{"library", closed, refused},
			{"library", closing, reset},
			{"other-library", closed, refused},
			{"other-library", closing, reset},
			{"dial", silent, inconclusive},
			{"dial", at("localhost", silent), inconclusive},
			{"dial", greeting, inconclusive},
			{"dial", secure.Listener.Addr().String(), inconclusive},
			{"udp", closed, inconclusive},
			{"elsewhere", at("127.0.0.2", closed), inconclusive},
			{"own-reply", closed, inconclusive},
			{"deny", closed, inconclusive},
			{"deny", denied, inconclusive},
		} {
			a.expectCheck(&pluginv1.CheckRequest{Service: c.behavior, EndpointAddress: c.address}, time.Minute, c.want)
		}
		if n := connections.Load(); n > 0 {
			a.Errorf("an address that the probe denies got %d connections", n)
		}
		address := netip.MustParseAddrPort(closed)
		proxy := &controlplanev1.Proxy{Host: address.Addr().String(), Port: uint32(address.Port())}
		a.expectCheck(&pluginv1.CheckRequest{Service: "dial", Proxy: proxy}, time.Minute, refused)
		a.expectCheck(&pluginv1.CheckRequest{Service: "slow", EndpointAddress: silent}, time.Second, "FAILURE.*TIMEOUT")
	})
}
