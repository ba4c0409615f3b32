package main

import (
	"fmt"
	"io"
	"log"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"
)

const (
	refusalExits = 8
	pagesPerSite = 300
	siteLatency  = 20 * time.Millisecond
)

// sitePolicy is how a site treats the exits, which are numbered from 1.
type sitePolicy struct {
	forbids []int // get 403
	resets  []int // their connections are reset
	after   int   // requests until the site starts to forbid

	limit   int // requests of one exit in a window; 0 = none
	window  time.Duration
	penalty bool // the first request beyond the limit blocks the exit for a whole window
}

// sitePolicies has the ten sites of the crawl. The last four refuse nothing.
var sitePolicies = [10]sitePolicy{
	{forbids: []int{1, 2, 3}},
	{resets: []int{3, 4, 5, 6, 7, 8}},
	{forbids: []int{2, 4, 6, 8}, after: pagesPerSite / 2},
	{limit: 5, window: 2 * time.Second},
	{limit: 10, window: 5 * time.Second},
	{limit: 20, window: 10 * time.Second, penalty: true},
}

// refusingSite enforces a policy, and counts what reaches it.
type refusingSite struct {
	sitePolicy
	server *httptest.Server

	mu       sync.Mutex
	requests int // including reset connections
	served   map[string]bool
	quotas   map[int]quota
}

type quota struct {
	used int
	ends time.Time
}

// startRefusingSite listens on 127.0.2.number, because the gateway tells sites apart by host.
func startRefusingSite(number int, policy sitePolicy, secure bool) (*refusingSite, error) {
	listener, err := net.Listen("tcp", fmt.Sprintf("127.0.2.%d:0", number))
	if err != nil {
		return nil, err
	}
	s := &refusingSite{sitePolicy: policy, served: map[string]bool{}, quotas: map[int]quota{}}
	s.server = &httptest.Server{Listener: firewall{listener, s}, Config: &http.Server{Handler: s, ErrorLog: log.New(io.Discard, "", 0)}}
	if secure {
		s.server.StartTLS()
	} else {
		s.server.Start()
	}
	return s, nil
}

func exitNumber(remote string) int { return int(netip.MustParseAddrPort(remote).Addr().As4()[3]) }

func (s *refusingSite) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	status, wait := s.admit(exitNumber(r.RemoteAddr), r.URL.Path)
	time.Sleep(siteLatency)
	if wait > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(wait.Seconds()))))
	}
	w.WriteHeader(status)
	_, _ = io.WriteString(w, r.URL.Path)
}

func (s *refusingSite) admit(exit int, page string) (status int, wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests++
	if s.requests > s.after && slices.Contains(s.forbids, exit) {
		return http.StatusForbidden, 0
	}
	q, now := s.quotas[exit], time.Now()
	blocked := s.penalty && q.used == s.limit
	if now.After(q.ends) {
		q = quota{ends: now.Add(s.window)}
	} else if blocked {
		q.ends = now.Add(s.window)
	}
	q.used++
	s.quotas[exit] = q
	if s.limit > 0 && q.used > s.limit {
		return http.StatusTooManyRequests, q.ends.Sub(now)
	}
	s.served[page] = true
	return http.StatusOK, 0
}

// totals returns the site's own count of requests, and of the distinct pages that it has served.
func (s *refusingSite) totals() (requests, pages int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.requests, len(s.served)
}

// firewall resets the connections of the exits that its site lists.
type firewall struct {
	net.Listener
	site *refusingSite
}

func (f firewall) Accept() (net.Conn, error) {
	for {
		conn, err := f.Listener.Accept()
		if err != nil || !slices.Contains(f.site.resets, exitNumber(conn.RemoteAddr().String())) {
			return conn, err
		}
		f.site.mu.Lock()
		f.site.requests++
		f.site.mu.Unlock()
		_ = conn.(*net.TCPConn).SetLinger(0)
		_ = conn.Close()
	}
}
