package main

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/process/loopback"
)

const crawlSites = 1_000_000

// The sites of a crawl end in one of these, which fill the gateway's tables in turn.
const (
	banningSuffix = ".bans.crawl.example" // 403 through the first upstream proxy
	deadSuffix    = ".dead.crawl.example" // 502 through all
)

// crawlJob measures a gateway's memory and metric series while every request is for a new site.
func crawlJob() (rows []row, text string, err error) {
	s, err := newStage()
	defer s.end()
	if err != nil {
		return nil, "", err
	}
	p, err := s.startCrawled()
	if err != nil {
		return nil, "", err
	}
	if _, err := s.tell(order{Do: "crawl", Proxy: p.address, Conns: gatewayClients}); err != nil {
		return nil, "", err
	}
	sites := 0
	for _, goal := range []int{crawlSites / 100, crawlSites / 2, crawlSites} {
		for sites < goal {
			result, err := s.tell(order{Do: "go", For: 250 * time.Millisecond})
			if err != nil {
				return nil, "", err
			}
			sites += result.N
		}
		peak, err := procBytes(p.pid, "status", "VmHWM:")
		page, pageErr := scrape(s.metrics)
		if err := cmp.Or(err, pageErr); err != nil {
			return nil, "", err
		}
		rows = append(rows,
			row{work: fmt.Sprintf("peak RSS after %d sites", goal), ours: peak / (1 << 20), unit: "MiB"},
			row{work: fmt.Sprintf("metrics after %d sites", goal), ours: float64(bytes.Count(page, []byte("\nproxy_gateway_"))), unit: "series"})
	}
	bans, err := s.metric("proxy_gateway_ejected_proxies")
	evicted, evictedErr := s.metric("proxy_gateway_bans_evicted_total")
	text = fmt.Sprintf("Half of the sites ban one of four proxies, and the others fail through all. At the end, %.0f bans were in force and %.0f had been evicted.\n", bans, evicted)
	return rows, text, cmp.Or(err, evictedErr)
}

// startCrawled starts a gateway whose bans apply to one site each, for an hour.
func (s *stage) startCrawled() (*contender, error) {
	if err := s.startUpstreams(); err != nil {
		return nil, err
	}
	if err := s.publish(strings.Replace(s.document(1, 0), "{name: all,", "{name: all, ban: {statuses: [403], duration: 1h},", 1)); err != nil {
		return nil, err
	}
	address, err := loopback.Free()
	admin, adminErr := loopback.Free()
	p := &contender{name: "Dodona", address: address}
	p.start = func(address string) (int, func(), error) { return s.startGateway("gw", address, admin) }
	s.proxies, s.metrics = []*contender{p}, admin
	return p, cmp.Or(err, adminErr, s.begin(p))
}

var crawled atomic.Int64

// crawl requests a site that no client has requested before.
func (c *loadClient) crawl() error {
	n := crawled.Add(1)
	method, suffix := "GET", banningSuffix
	switch n % 4 {
	case 0:
		suffix = deadSuffix
	case 1:
		method, suffix = "POST", deadSuffix
	}
	if _, err := fmt.Fprintf(c.conn, "%s http://www.site-%d%s/ HTTP/1.1\r\nHost: x\r\n\r\n", method, n, suffix); err != nil {
		return err
	}
	got, err := c.conn.Read(c.buf) // the response has no body
	want := "HTTP/1.1 200 "
	if suffix == deadSuffix {
		want = "HTTP/1.1 502 "
	}
	if err == nil && !bytes.HasPrefix(c.buf[:got], []byte(want)) {
		return fmt.Errorf("site %d: got %q, want %s", n, c.buf[:got], want)
	}
	return err
}

// crawlResponse is an upstream proxy's response for a site of the crawl, or "".
func crawlResponse(host string, first bool) string {
	status := "200 OK"
	switch {
	case strings.HasSuffix(host, deadSuffix):
		status = "502 Bad Gateway"
	case !strings.HasSuffix(host, banningSuffix):
		return ""
	case first:
		status = "403 Forbidden"
	}
	return "HTTP/1.1 " + status + "\r\nContent-Length: 0\r\n\r\n"
}
