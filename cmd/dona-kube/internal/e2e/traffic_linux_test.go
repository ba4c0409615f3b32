package e2e

import (
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
)

// traffic sends requests at random intervals, each on a new connection, and counts them by
// STATUS:BODY or error.
type traffic struct {
	stop func()

	mu     sync.Mutex
	counts map[string]int
}

// send rotates through hosts, if there are any, as the Host header.
func (s *sandbox) send(perSecond float64, url string, hosts ...string) *traffic {
	return s.repeat(perSecond, func(i int) string {
		if len(hosts) == 0 {
			return fetch(url, "")
		}
		return fetch(url, hosts[i%len(hosts)])
	})
}

// repeat calls request with increasing numbers, and counts its results.
func (s *sandbox) repeat(perSecond float64, request func(int) string) *traffic {
	ctx, cancel := context.WithCancel(s.Context())
	var senders sync.WaitGroup
	t := &traffic{counts: map[string]int{}, stop: func() { cancel(); senders.Wait() }}
	s.Cleanup(t.stop)
	senders.Go(func() {
		random := rand.New(rand.NewPCG(1, 2))
		for i := 0; ctx.Err() == nil; i++ {
			senders.Go(func() {
				response := request(i)
				t.mu.Lock()
				defer t.mu.Unlock()
				t.counts[response]++
			})
			time.Sleep(time.Duration(random.ExpFloat64() / perSecond * float64(time.Second)))
		}
	})
	return t
}

var visitor = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 40 * time.Second}

func fetch(url, host string) string {
	req, err := http.NewRequest(http.MethodGet, url, nil)
	if err != nil {
		return err.Error()
	}
	req.Host = host
	resp, err := visitor.Do(req)
	if os.IsTimeout(err) {
		return "timeout"
	} else if err != nil {
		return err.Error()
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("%d:%s", resp.StatusCode, body)
}

// expectResponses stops the traffic, and matches its kinds of response, in alphabetical order, with a pattern.
func (s *sandbox) expectResponses(t *traffic, want string) {
	s.Helper()
	t.stop()
	s.Logf("responses: %v", t.counts)
	if got := strings.Join(slices.Sorted(maps.Keys(t.counts)), " "); !regexp.MustCompile("^" + want + "$").MatchString(got) {
		s.Errorf("got the responses %q, want %q", got, want)
	}
}

// awaitJoined waits until n proxies are in a namespace's Service.
func (c *cluster) awaitJoined(namespace string, n int) {
	c.Helper()
	c.await(fmt.Sprint(n, " joined proxies"), func() (bool, any) {
		var list discoveryv1.EndpointSliceList
		c.api(http.MethodGet, "/apis/discovery.k8s.io/v1/namespaces/"+namespace+"/endpointslices?labelSelector=dodona/joined", "", &list)
		return len(list.Items) == n, len(list.Items)
	})
}
