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
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/internal/residency"
	"github.com/dodona-project/dodona/internal/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// callsPerRound makes it practically certain that each of two endpoints gets a call.
const callsPerRound = 40

// regional is a deployment in the regions eu and us, whose servers count their requests.
type regional struct {
	*deployment
	services []string

	mu       sync.Mutex
	received map[hop]int
}

// hop is a call from a region to the endpoint VARIANT-REGION of a service.
type hop struct{ from, service, endpoint string }

func newRegional(t *testing.T, initialized version, store string) *regional {
	r := &regional{deployment: newDeployment(t, initialized, store), received: map[hop]int{}}
	r.cli = current
	return r
}

// setRegions puts eu in a boundary. Its callers may lose a service.
func (r *regional) setRegions() {
	r.t.Helper()
	r.dona("region set eu --boundary europe --force")
	r.dona("region set us")
}

// server is an endpoint, and the dona register that checks its health.
type server struct {
	*systest.Process
	unhealthy atomic.Bool // it still serves calls
}

// addService creates a service with an ingress rule, and returns the server of each endpoint.
func (r *regional) addService(service string, endpoints ...string) map[string]*server {
	r.t.Helper()
	r.services = append(r.services, service)
	r.enroll("--service "+service, service)
	servers := map[string]*server{}
	for i, endpoint := range endpoints {
		s := &server{}
		servers[endpoint] = s
		address := systest.Serve(r.t, func(w http.ResponseWriter, request *http.Request) {
			if request.URL.Path == "/health" {
				if s.unhealthy.Load() {
					w.WriteHeader(http.StatusServiceUnavailable)
				}
				return
			}
			r.mu.Lock()
			defer r.mu.Unlock()
			r.received[hop{strings.TrimPrefix(request.URL.Path, "/"), service, endpoint}]++
		})
		variant, region, _ := strings.Cut(endpoint, "-")
		s.Process = r.start(current.program("dona"), "register", service, "--identity", r.Path(service),
			"--id", endpoint, "--variant", variant, "--region", region, "--address", address, "--health", "http://"+address+"/health")
		r.awaitEndpoints(service, i+1)
	}
	r.dona("ingress set", service, service+".test")
	return servers
}

func (r *regional) counts() map[hop]int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.received)
}

func (r *regional) statusOf(service string) *donav1.StatusReply {
	r.t.Helper()
	return query(r.deployment, &donav1.StatusReply{}, "status "+service)
}

// awaitWatchers waits until n callers have applied the newest snapshot of a service.
func (r *regional) awaitWatchers(service string, n uint32) {
	r.t.Helper()
	systest.Within(r.t, patience, func() error {
		if w := r.statusOf(service).GetWatchers(); w.GetOnCurrentVersion() != n {
			return fmt.Errorf("want %d callers on the current version of %s, got %v", n, service, w)
		}
		return nil
	})
}

// awaitAlarm waits until the host has an alarm that contains text.
func (r *regional) awaitAlarm(text string) {
	r.t.Helper()
	systest.Within(r.t, patience, func() error {
		alarms := query(r.deployment, &donav1.HostStatus{}, "store info").GetAlarms()
		if !slices.ContainsFunc(alarms, func(alarm string) bool { return strings.Contains(alarm, text) }) {
			return fmt.Errorf("no alarm contains %q: %q", text, alarms)
		}
		return nil
	})
}

// fetchReport fetches a chain into a directory, which it replaces, and returns the first page.
func (r *regional) fetchReport(chain string) (dir, page string) {
	r.t.Helper()
	dir = r.Path("report-" + chain)
	must(r.t, os.RemoveAll(dir))
	r.dona("attest fetch", chain, "--out", dir)
	text, err := os.ReadFile(dir + "/report.json")
	must(r.t, err)
	return dir, string(text)
}

func (r *regional) flows(service string) []residency.Flow {
	r.t.Helper()
	dir, _ := r.fetchReport(service)
	flows, err := systest.ReadFlows(dir)
	must(r.t, err)
	return flows
}

// caller is a running dona proxy or testdata/caller.
type caller struct {
	*systest.Process
	r               *regional
	address, region string
}

func sdkOf(v version) []string   { return []string{v.program("caller")} }
func proxyOf(v version) []string { return []string{v.program("dona"), "proxy"} }

// startCaller starts a caller with the identity edge, and waits until it listens.
func (r *regional) startCaller(command []string, region, cache, host string) *caller {
	r.t.Helper()
	c := &caller{r: r, address: r.Address(), region: region}
	c.Process = r.start(command[0], slices.Concat(command[1:], []string{
		"--host", host, "--listen", c.address, "--identity", r.Path("edge"), "--cache-dir", r.Path(cache), "--region", region,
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

func (c *caller) call(service string) (status int, body string) {
	t := c.r.t
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+c.address+"/"+c.region, nil)
	must(t, err)
	request.Host = service + ".test"
	response, err := (&http.Client{Timeout: patience}).Do(request)
	must(t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	must(t, err)
	return response.StatusCode, string(text)
}

// check makes a round of calls, which exactly these endpoints must receive. Without any, every
// call must fail with status 503.
func (c *caller) check(service string, endpoints ...string) error {
	c.r.t.Helper()
	want := http.StatusOK
	if len(endpoints) == 0 {
		want = http.StatusServiceUnavailable
	}
	before := c.r.counts()
	for range callsPerRound {
		if status, body := c.call(service); status != want {
			return fmt.Errorf("the caller in %s got %d %q from %s, want %d", c.region, status, body, service, want)
		}
	}
	var reached []string
	for h, n := range c.r.counts() {
		if n > before[h] {
			reached = append(reached, h.endpoint)
		}
	}
	slices.Sort(reached)
	if !slices.Equal(reached, endpoints) {
		return fmt.Errorf("the caller in %s reached %q of %s, want %q", c.region, reached, service, endpoints)
	}
	return nil
}

// expect allows one round, and await repeats it.
func (c *caller) expect(service string, endpoints ...string) {
	c.r.t.Helper()
	must(c.r.t, c.check(service, endpoints...))
}

func (c *caller) await(service string, endpoints ...string) {
	c.r.t.Helper()
	systest.Within(c.r.t, patience, func() error { return c.check(service, endpoints...) })
}
