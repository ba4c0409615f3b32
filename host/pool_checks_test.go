package host_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"

	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/sdk/worker"
)

// TestProxiesAreChecked: what is imported is checked by a real probe process, becomes
// available and reaches a worker; a target that refuses every proxy raises an alarm,
// and a proxy that dies is kept from traffic until it is back.
func TestProxiesAreChecked(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	var shut atomic.Bool
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/ip":
			_, _ = io.WriteString(w, "198.51.100.7\n")
		case shut.Load():
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	defer web.Close()
	// Three protocols; of one upstream more than two proxies, so that one that dies is no
	// mass failure.
	good := []*proxytest.Server{}
	list := func(p controlplanev1.Proxy_Protocol, n int) string {
		var lines []string
		for range n {
			s := proxytest.Start(t, proxytest.Options{Protocol: p})
			good = append(good, s)
			lines = append(lines, net.JoinHostPort(s.Proxy().Host, fmt.Sprint(s.Proxy().Port)))
		}
		return strings.Join(lines, ", ")
	}
	r := start(t, map[string]string{"check-interval": "1s", "check-timeout": "5s"})
	conn := r.dial()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	pools := controlplanev1.NewPoolAdminClient(conn)
	publish(ctx, t, pools, fmt.Sprintf(`
cluster: {id: c1}
upstreams:
  - {name: dc, protocol: http, allowAddresses: [loopback], source: {type: static, proxies: [%s]}, check: {egress: {url: "%s/ip"}}}
  - {name: socks, protocol: socks5, allowAddresses: [loopback], source: {type: static, proxies: [%s]}}
routings:
  - {name: site, upstreams: [{name: dc}], check: {targets: [{url: "%s/page", interval: 1s}]}}
  - {name: all, upstreams: [{name: dc}, {name: socks}]}
`, list(controlplanev1.Proxy_PROTOCOL_HTTP, 3), web.URL, list(controlplanev1.Proxy_PROTOCOL_SOCKS5, 2), web.URL))
	in := func(state string) (all []*controlplanev1.ProxyStatus) {
		resp, err := pools.ListProxies(ctx, &controlplanev1.ListProxiesRequest{State: state})
		check(t, err)
		return resp.Proxies
	}
	defer func() {
		if t.Failed() {
			_, text := r.get("/metrics")
			for line := range strings.Lines(text) {
				if strings.HasPrefix(line, "dona_check_") && !strings.Contains(line, "bucket") {
					t.Log(strings.TrimSpace(line))
				}
			}
			for _, p := range in("") {
				t.Logf("%s %s: %s", p.Proxy.Upstream, p.State, p.LastError)
			}
		}
	}()
	testwait.Until(t, "all proxies to be available", func() bool { return len(in("AVAILABLE")) == 5 })
	testwait.Until(t, "their exit addresses", func() bool {
		n := 0
		for _, p := range in("AVAILABLE") {
			if p.EgressIp == "198.51.100.7" && p.LastCheckedAt != nil {
				n++
			}
		}
		return n == 3
	})

	w, err := worker.New(worker.Config{Target: r.grpc, ClusterID: "c1", WorkerID: "w", InstanceID: "w-1", MaxConnections: 100})
	check(t, err)
	life, end := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- w.Run(life) }()
	defer func() { end(); <-ended }()
	testwait.Until(t, "the worker to have them", func() bool { v := w.View(); return v != nil && v.Proxies() == 5 })

	testwait.Until(t, "the URL checks to pass", func() bool {
		return !slices.ContainsFunc(in("AVAILABLE"), func(p *controlplanev1.ProxyStatus) bool { return len(p.Proxy.DeniedRoutings) > 0 })
	})

	// One dies: it is suspect, then unhealthy, and the others go on.
	dead := good[0].Proxy()
	good[0].Close()
	testwait.Until(t, "the dead one to be unhealthy", func() bool {
		bad := in("UNHEALTHY")
		return len(bad) == 1 && bad[0].Proxy.Port == dead.Port && bad[0].LastError != ""
	})
	if n := len(in("AVAILABLE")); n != 4 {
		t.Errorf("%d are available, and one of five is dead", n)
	}

	// The target refuses everybody: that is the target's, and the brake's.
	shut.Store(true)
	testwait.Until(t, "the brake of the target's lane", func() bool {
		resp, err := pools.GetAvailability(ctx, &controlplanev1.GetAvailabilityRequest{})
		check(t, err)
		for _, u := range resp.Upstreams {
			if u.Upstream == "dc" {
				return u.Brake
			}
		}
		return false
	})
	if n := len(in("AVAILABLE")); n != 4 {
		t.Errorf("%d are available, and only a target is down", n)
	}
	alarmed := func() bool {
		resp, err := pools.GetAvailability(ctx, &controlplanev1.GetAvailabilityRequest{})
		check(t, err)
		return strings.Contains(fmt.Sprint(resp.Upstreams[0].Alarms), "fails through every proxy")
	}
	testwait.Until(t, "an alarm about the URL", alarmed)
	for _, p := range in("AVAILABLE") {
		if len(p.Proxy.DeniedRoutings) > 0 {
			t.Errorf("the target is down, and a proxy is blamed: %s", p.LastError)
		}
	}
	shut.Store(false)
	testwait.Until(t, "the alarm to clear", func() bool { return !alarmed() })
}
