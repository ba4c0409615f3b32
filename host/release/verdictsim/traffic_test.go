package verdictsim

import (
	"cmp"
	"encoding/csv"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// request is one line of an access log: what a healthy version responds.
type request struct {
	client        int
	method, path  string
	status, bytes int
	latency       time.Duration // the median for this request
	burst         bool          // it arrives together with the previous one
}

// trace is replayed in order from a random position, and repeats.
type trace struct {
	name      string
	requests  []request
	pages     map[string]request // by path: its response to a rehearsal
	minorPath string             // the working path whose share of the requests is closest to 3%
}

func newTrace(name string, requests []request) *trace {
	counts, served := map[string]int{}, map[string]bool{}
	for _, r := range requests {
		counts[r.path]++
		served[r.path] = served[r.path] || r.status == 200
	}
	maps.DeleteFunc(counts, func(path string, _ int) bool { return !served[path] })
	distance := func(path string) float64 { return math.Abs(float64(counts[path])/float64(len(requests)) - 0.03) }
	paths := append(slices.Sorted(maps.Keys(counts)), "")
	return &trace{name, requests, usualResponses(requests), slices.MinFunc(paths, func(a, b string) int { return cmp.Compare(distance(a), distance(b)) })}
}

// usualResponses prefers status 200. A log mixes the responses for all host names and schemes,
// whereas a rehearsal uses one that works. It omits 304, because a rehearsal has no cache.
func usualResponses(requests []request) map[string]request {
	type response struct {
		path   string
		status int
	}
	usual, counts := map[string]request{}, map[response]int{}
	for _, r := range requests {
		if r.method != "GET" || r.status == 304 {
			continue
		}
		counts[response{r.path, r.status}]++
		commoner := counts[response{r.path, r.status}] > counts[response{r.path, usual[r.path].status}]
		if usual[r.path].status != 200 && (r.status == 200 || commoner) {
			usual[r.path] = r
		}
	}
	return usual
}

// realRates are those of the published logs, in requests per second.
var realRates = map[string]float64{"blog": 2.0 / 60, "cms": 4.5 / 60}

var traceColumns = []string{"client", "method", "path", "status", "bytes", "ms"}

// readTrace reads a CSV file with traceColumns. An empty latency is 40 ms.
func readTrace(file string) (*trace, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	reader := csv.NewReader(strings.NewReader(strings.TrimPrefix(string(data), "\ufeff")))
	if header, err := reader.Read(); err != nil || !slices.Equal(header, traceColumns) {
		return nil, fmt.Errorf("%s: the first line must be %s", file, strings.Join(traceColumns, ","))
	}
	var requests []request
	for {
		row, err := reader.Read()
		if err == io.EOF && len(requests) > 0 {
			return newTrace(strings.TrimSuffix(filepath.Base(file), ".csv"), requests), nil
		} else if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		client, clientErr := strconv.Atoi(row[0])
		status, statusErr := strconv.Atoi(row[3])
		bytes, bytesErr := strconv.Atoi(cmp.Or(row[4], "0"))
		latency, latencyErr := time.ParseDuration(cmp.Or(row[5], "40") + "ms")
		if err := cmp.Or(clientErr, statusErr, bytesErr, latencyErr); err != nil {
			return nil, fmt.Errorf("%s:%d: %w", file, len(requests)+2, err)
		}
		requests = append(requests, request{client: client, method: row[1], path: row[2], status: status, bytes: bytes, latency: latency})
	}
}

// generate returns the traffic of a shop with 5,000 visitors, a few of whom are very active.
// Pages load their assets in a burst, scanners send bursts of 404s, two pollers have expired
// credentials, and the routes' latencies range from 2 ms to 2 s.
func generate(seed uint64) *trace {
	const visitors = 5000
	random := rand.New(rand.NewPCG(seed, 0))
	activity := rand.NewZipf(random, 1.05, 3, visitors-1)
	var requests []request
	for len(requests) < 50_000 {
		client, first := int(activity.Uint64()), len(requests)
		add := func(method, path string, status, ms int) {
			if random.IntN(1000) == 0 {
				status = 500
			}
			requests = append(requests, request{client, method, path, status, 2000, time.Duration(ms) * time.Millisecond, len(requests) > first})
		}
		switch n := random.IntN(1000); {
		case n < 3:
			client = visitors + 2 + len(requests)
			for range 10 + random.IntN(60) {
				add("GET", fmt.Sprintf("/%c%c%c.php", 'a'+random.IntN(26), 'a'+random.IntN(26), 'a'+random.IntN(26)), 404, 5)
			}
		case n < 120:
			client = visitors + n%2
			add("POST", "/api/poll", 401, 8)
		case n < 135:
			add("GET", "/report", 200, 2000)
		case n < 185:
			add("GET", "/cart", 200, 60)
		case n < 210:
			add("POST", "/login", 302, 250)
		case n < 330:
			add("GET", "/search", 200, 300)
		case n < 750:
			add("GET", fmt.Sprint("/products/", random.IntN(100_000)), 200, 40)
		default:
			add("GET", "/", 200, 15)
			add("GET", "/static/site.css", []int{200, 304}[n%2], 2)
			add("GET", "/static/logo.png", []int{200, 304}[n%2], 2)
		}
	}
	return newTrace("generated", requests)
}
