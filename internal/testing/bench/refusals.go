package main

import (
	"cmp"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/process/loopback"
)

const crawlersPerSite = 4

const refusalsScenario = "Each of ten sites has 300 pages, which four clients fetch through four tinyproxy and four microsocks exits. " +
	"One site answers three exits with 403, one resets the connections of six, and one starts to answer four with 403 halfway through. " +
	"Three allow each exit 5 requests in 2 s, 10 in 5 s and 20 in 10 s, and then send 429 with `Retry-After`; the last also blocks the exit for 10 s. " +
	"A reset connection counts as a request.\n"

// crawlRun is one crawl, with new sites and a new gateway.
type crawlRun struct {
	name   string
	fetch  func(*crawler, *url.URL) bool
	secure bool
	flags  []string // of dona pool serve
}

var crawlRuns = []crawlRun{
	{name: "HTTP, never retries", fetch: (*crawler).once},
	{name: "HTTP, honors `Retry-After`", fetch: (*crawler).politely},
	{name: "HTTPS, the guide's reporting loop", fetch: (*crawler).reporting, secure: true},
	{name: "HTTP, never retries, `--per-site 2/1s`", fetch: (*crawler).once, flags: []string{"--per-site", "2/1s"}},
	{name: "HTTP, no gateway: round robin with two retries", fetch: (*crawler).rotating},
}

// refusalsJob crawls sites that ban exits and limit their rate, through dona pool serve.
func refusalsJob() (rows []row, text string, err error) {
	s, err := newStage()
	defer s.end()
	if err != nil {
		return nil, "", err
	}
	if err := build(s.dir, "./cmd/dona", "./cmd/dona-host", "./cmd/proxy-gateway"); err != nil {
		return nil, "", err
	}
	var exits []*url.URL
	for number := range refusalExits {
		exit, err := startExit(s, number+1)
		if err != nil {
			return nil, "", err
		}
		exits = append(exits, exit)
	}
	var lines [][]string
	for _, run := range crawlRuns {
		cells, err := run.measure(s, exits)
		if err != nil {
			return nil, "", fmt.Errorf("%s: %w", run.name, err)
		}
		lines = append(lines, cells)
	}
	return nil, markdownTable([]string{"Client", "Failed pages", "Requests at the sites per page", "Time"}, lines) + refusalsScenario, nil
}

// startExit starts a forward proxy whose connections come from 127.0.1.number.
func startExit(s *stage, number int) (*url.URL, error) {
	address, err := loopback.Free()
	if err != nil {
		return nil, err
	}
	_, port, _ := net.SplitHostPort(address)
	exit, source := &url.URL{Scheme: "socks5", Host: address}, fmt.Sprint("127.0.1.", number)
	command := []string{"microsocks", "-i", "127.0.0.1", "-p", port, "-b", source}
	if number%2 == 1 {
		config, err := s.file(port+".conf", fmt.Sprintf("Listen 127.0.0.1\nPort %s\nBind %s\nLogLevel Critical\n", port, source))
		if err != nil {
			return nil, err
		}
		exit.Scheme, command = "http", []string{"tinyproxy", "-d", "-c", config}
	}
	if _, _, err := s.program("exit"+port, command[0], command[1:]...); err != nil {
		return nil, err
	}
	return exit, s.until(command[0], func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// servePool starts dona pool serve, and waits until its gateway has every exit.
func servePool(s *stage, exits []*url.URL, flags ...string) (address string, stop func(), err error) {
	var lines strings.Builder
	for _, exit := range exits {
		fmt.Fprintln(&lines, exit)
	}
	list, listErr := s.file("exits.txt", lines.String())
	address, addressErr := loopback.Free()
	s.metrics, err = loopback.Free()
	if err := cmp.Or(listErr, addressErr, err); err != nil {
		return "", nil, err
	}
	args := append([]string{"pool", "serve", list, "--allow-private", "--listen", address, "--admin-listen", s.metrics}, flags...)
	if _, stop, err = s.program("serve", s.dir+"/dona", args...); err != nil {
		return "", nil, err
	}
	return address, stop, s.until("the exits to pass their checks", func() error {
		if n, err := s.metric("proxy_gateway_proxies"); err != nil || int(n) < len(exits) {
			return cmp.Or(err, fmt.Errorf("the gateway has %.0f", n))
		}
		return nil
	})
}

// measure returns the run's line of the table, and prints the figures of each site.
func (run crawlRun) measure(s *stage, exits []*url.URL) ([]string, error) {
	checked := httptest.NewServer(http.NotFoundHandler())
	defer checked.Close()
	gateway, stop, err := servePool(s, exits, append([]string{"--check-target", checked.Listener.Addr().String()}, run.flags...)...)
	if err != nil {
		return nil, err
	}
	defer stop()
	var sites []*refusingSite
	for i, policy := range sitePolicies {
		site, err := startRefusingSite(i+1, policy, run.secure)
		if err != nil {
			return nil, err
		}
		defer site.server.Close()
		sites = append(sites, site)
	}
	began := time.Now()
	fetched := run.crawl(newCrawler(gateway, exits, sites), sites)
	took := time.Since(began)

	var requests, failed int
	var bySite []string
	for i, site := range sites {
		received, served := site.totals()
		got := int(fetched[i].Load())
		if got > served {
			return nil, fmt.Errorf("the clients got %d pages of site %d, which served %d", got, i+1, served)
		}
		requests += received
		failed += pagesPerSite - got
		bySite = append(bySite, fmt.Sprintf("%d/%d", pagesPerSite-got, received))
	}
	fmt.Printf("%s: failed pages/requests by site: %s\n", run.name, strings.Join(bySite, " "))
	pages := float64(len(sites) * pagesPerSite)
	return []string{
		run.name, fmt.Sprintf("%d (%.2f%%)", failed, 100*float64(failed)/pages),
		fmt.Sprintf("%.3f", float64(requests)/pages), fmt.Sprintf("%.1f s", took.Seconds()),
	}, nil
}

// crawl fetches all sites concurrently, and counts the pages that it got of each.
func (run crawlRun) crawl(c *crawler, sites []*refusingSite) []atomic.Int64 {
	fetched := make([]atomic.Int64, len(sites))
	var work sync.WaitGroup
	for i, site := range sites {
		var next atomic.Int64
		for range crawlersPerSite {
			work.Go(func() {
				for n := next.Add(1); n <= pagesPerSite; n = next.Add(1) {
					page, _ := url.Parse(site.server.URL + "/page/" + strconv.FormatInt(n, 10))
					if run.fetch(c, page) {
						fetched[i].Add(1)
					}
				}
			})
		}
	}
	work.Wait()
	return fetched
}
