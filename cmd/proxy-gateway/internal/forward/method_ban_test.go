package forward_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/proxytest"
)

// A site may limit an exit's writes, and still serve its reads.
func TestBanOfOneMethod(t *testing.T) {
	const size = 6
	for _, c := range []struct {
		name                     string
		refused, failed, ejected int
	}{
		{"one exit", 1, 3, 1},
		{"the page fails for all", size, 60, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			var servers []*proxytest.Server
			for i := range size {
				talk := func(conn net.Conn) {
					response := strings.Replace(banned, "403", "200", 1)
					q, err := http.ReadRequest(bufio.NewReader(conn))
					if err == nil && q.Method == http.MethodPost && i < c.refused {
						response = banned
					}
					_, _ = io.WriteString(conn, response)
				}
				servers = append(servers, proxytest.Start(t, proxytest.Options{Protocol: httpProxy, Talk: talk}))
			}
			rule := through(t, servers...)
			rule.BanStatuses, rule.BanDuration = []uint32{403}, time.Hour
			rule.turn = &atomic.Int64{}
			g := &mockPool{gateway: start(t, unhurried, rule)}
			failed := 0
			for i := range 60 {
				if g.do(fmt.Sprintf("POST http://shop.example/item/%d HTTP/1.1\r\nHost: shop.example\r\n\r\n", i)).status != 200 {
					failed++
				}
				for range size {
					g.do("GET http://shop.example/ HTTP/1.1\r\nHost: shop.example\r\n\r\n")
				}
			}
			if failed > c.failed || int(g.Ejected()) != c.ejected {
				t.Errorf("%d POSTs failed and %d proxies are banned, want at most %d and %d", failed, g.Ejected(), c.failed, c.ejected)
			}
		})
	}
}
