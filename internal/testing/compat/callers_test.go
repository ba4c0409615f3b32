//go:build compat

package compat

import (
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// callsPerRound makes it practically certain that each of two endpoints gets a call.
const callsPerRound = 40

// Only the region inside is in a boundary. The other services of fill are in neither region. Their
// callers declare outside, because one that cannot be placed gets no endpoint.
const inside, outside = "ch", "sg"

// regional is a deployment with the service pay in two regions, whose servers count their requests.
type regional struct {
	*deployment

	mu       sync.Mutex
	received map[hop]int
}

// hop is a call from a region to the endpoint VARIANT-REGION.
type hop struct{ from, endpoint string }

// newRegional enrolls pay and its caller, edge.
func newRegional(d *deployment) *regional {
	d.enroll("--service pay", "pay")
	d.enroll("--service edge", "edge")
	return &regional{deployment: d, received: map[hop]int{}}
}

func (r *regional) setRegions() {
	r.t.Helper()
	r.dona("region set", outside) // before the first boundary, which would leave its callers unplaced
	r.dona("region set", inside, "--boundary", "swiss")
	r.dona("policy set pay --strategy least-connections") // so that only the boundary keeps calls in a region
}

// serve registers a variant of pay in both regions.
func (r *regional) serve(v version, variant string) {
	for _, region := range []string{inside, outside} {
		endpoint := variant + "-" + region
		address := systest.Serve(r.t, func(_ http.ResponseWriter, request *http.Request) {
			if from, isCall := strings.CutPrefix(request.URL.Path, "/from/"); isCall {
				r.mu.Lock()
				defer r.mu.Unlock()
				r.received[hop{from, endpoint}]++
			}
		})
		r.start(v.program("dona"), "register", "pay", "--identity", r.Path("pay"),
			"--id", endpoint, "--variant", variant, "--region", region, "--address", address).WaitForOutput("endpoint registered")
	}
}

func (r *regional) counts() map[hop]int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.received)
}

// flows returns the calls to pay in the audit log.
func (r *regional) flows() []residency.Flow {
	r.t.Helper()
	dir := r.Path("flows")
	must(r.t, os.RemoveAll(dir))
	r.dona("attest fetch pay --out", dir)
	flows, err := systest.ReadFlows(dir)
	must(r.t, err)
	return flows
}

// caller is a running dona proxy or testdata/caller.
type caller struct {
	*systest.Process
	address, region, cache string
}

func proxyOf(v version) []string { return []string{v.program("dona"), "proxy", "--service", "pay"} }

// startCaller starts a caller with the identity edge, and waits until it listens.
func (r *regional) startCaller(command []string, region, cache string) *caller {
	r.t.Helper()
	c := &caller{address: r.Address(), region: region, cache: cache}
	c.Process = r.start(command[0], slices.Concat(command[1:], []string{
		"--host", r.address, "--listen", c.address, "--identity", r.Path("edge"), "--cache-dir", r.Path(cache), "--region", region,
	})...)
	systest.Within(r.t, patience, func() error {
		conn, err := net.Dial("tcp", c.address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return c
}

// call calls pay, and returns an error unless the status is 200.
func (c *caller) call() error {
	request, err := http.NewRequest(http.MethodGet, "http://"+c.address+"/from/"+c.region, nil)
	if err != nil {
		return err
	}
	request.Host = "pay.test"
	response, err := (&http.Client{Timeout: patience}).Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("the caller in %s got %d %q", c.region, response.StatusCode, body)
	}
	return err
}

// expectRound makes a round of calls, which exactly these endpoints must receive.
func (r *regional) expectRound(c *caller, endpoints ...string) {
	r.t.Helper()
	before := r.counts()
	for range callsPerRound {
		must(r.t, c.call())
	}
	if reached := r.reachedSince(before, c.region); !slices.Equal(reached, endpoints) {
		r.t.Fatalf("the caller in %s reached %q, want %q", c.region, reached, endpoints)
	}
}

// reachedSince returns the endpoints that have received more calls from a region, in order.
func (r *regional) reachedSince(before map[hop]int, from string) (endpoints []string) {
	for h, n := range r.counts() {
		if h.from == from && n > before[h] {
			endpoints = append(endpoints, h.endpoint)
		}
	}
	slices.Sort(endpoints)
	return endpoints
}
