package forward_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker/target"
	"github.com/dodona-project/dodona/sdk/worker/upstream"
)

const tinyproxyConfig = "Port PORT\nListen 127.0.0.1\nLogLevel Critical\nMaxClients 1000\nTimeout 600\nBasicAuth user secret\n"

const squidConfig = `http_port 127.0.0.1:PORT
http_access allow all
cache deny all
access_log none
cache_log /dev/null
pid_filename none
coredump_dir none
visible_hostname test
dns_nameservers 127.0.0.1
pinger_enable off
max_filedescriptors 1024
shutdown_lifetime 0 seconds
`

// startProgram runs a proxy until the test ends, and returns its port. PORT and FILE are
// replaced in its arguments and configuration.
func startProgram(t *testing.T, name, arguments, config string) uint16 {
	program, s := systest.Tool(t, name), systest.New(t, "")
	address := s.Address()
	port := addrPort(t, address).Port()
	fill := strings.NewReplacer("PORT", fmt.Sprint(port), "FILE", s.Path("proxy.conf"))
	s.Write("proxy.conf", fill.Replace(config))
	p := s.Start(name, nil, program, strings.Fields(fill.Replace(arguments))...)
	t.Cleanup(func() { p.Stop(patience) }) // Squid removes its shared memory
	systest.Until(t, name, func() bool {
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	})
	return port
}

func TestRealProxies(t *testing.T) {
	systest.Long(t)
	for _, c := range []struct {
		name, arguments, config string
		protocol                controlplanev1.Proxy_Protocol
	}{
		{"tinyproxy", "-d -c FILE", tinyproxyConfig, httpProxy},
		{"squid", "-N -n testPORT -f FILE", squidConfig, httpProxy},
		{"microsocks", "-i 127.0.0.1 -p PORT -u user -P secret", "", socksProxy},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			via := upstream.Proxy{Protocol: c.protocol, Host: "127.0.0.1", Port: startProgram(t, c.name, c.arguments, c.config), Username: "user", Password: "secret"}
			var posts sync.Map
			at := systest.Serve(t, func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body)
				if r.Method == http.MethodPost {
					if _, twice := posts.LoadOrStore(r.URL.Path, true); twice {
						t.Errorf("POST %s was delivered twice", r.URL.Path)
					}
				}
				if strings.HasPrefix(r.URL.Path, "/drop") {
					panic(http.ErrAbortHandler)
				}
				_, _ = io.WriteString(w, r.URL.Path)
			})
			policy, err := target.Compile(&controlplanev1.TargetPolicy{AllowPrivate: true, AllowPorts: []uint32{uint32(addrPort(t, at).Port())}}, target.Own{})
			if err != nil {
				t.Fatal(err)
			}
			r := through(t)
			r.Policy, r.proxies = policy, []*proxy{{id: "a", at: via, capacity: 10}}
			p := &mockPool{gateway: start(t, nil, r)}
			for i := range 10_000 {
				path := fmt.Sprint("/", i)
				if got := p.do("GET http://" + at + path + " HTTP/1.1\r\nHost: x\r\n\r\n"); got.status != 200 || got.body != path {
					t.Fatalf("GET %s: %+v", path, got)
				}
			}
			t.Logf("%d reused connections, %d replays", p.Stats.Reused.Load(), p.Stats.Replayed.Load())
			// With a second proxy a retry is possible, and the origin invites it by dropping requests.
			p.view.set(&rule{Routing: r.Routing, proxies: []*proxy{{id: "b", at: via, capacity: 10}, {id: "c", at: via, capacity: 10}}})
			succeeded := 0
			for i := range 300 {
				path := fmt.Sprint("/", i)
				if i%10 == 9 {
					path = "/drop" + path
				}
				if p.do("POST http://"+at+path+" HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nx").body == path {
					succeeded++
				}
			}
			// Up to three can race with an unannounced close before pooling stops.
			if t.Logf("%d of 270 POSTs succeeded", succeeded); succeeded < 267 {
				t.Fail()
			}
		})
	}
}

func TestTinyproxyLoginFailureIsRetried(t *testing.T) {
	via := upstream.Proxy{Protocol: httpProxy, Host: "127.0.0.1", Port: startProgram(t, "tinyproxy", "-d -c FILE", tinyproxyConfig), Username: "user", Password: "wrong"}
	p := startMocks(t, 1, func(_ *forward.Options, r *rule) {
		r.proxies = append(r.proxies, &proxy{id: "tinyproxy", at: via, capacity: 10})
	})
	if got := p.repeat(12, getShop); got[""] > 0 || p.Ejected() != 1 {
		t.Errorf("responses %v, %d ejected", got, p.Ejected())
	}
	p.mocks[0].fault.Store(401)
	if got := p.do(getShop); got.status != 401 {
		t.Errorf("a target's 401 became %+v", got)
	}
}
