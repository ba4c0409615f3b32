//go:build linux

package verdict

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/cookiejar"
	"regexp"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// Every response of these releases has status 200, apart from those for a renamed script.
func TestViteAndGraphQLReleases(t *testing.T) {
	systest.Long(t)
	dir := nodePackages(t, "web")
	host := systest.NewHost(t)
	host.Flags = []string{"--grpc-listen", host.GRPC, "--http-listen", host.HTTP} // the default leases
	host.Serve()
	if output, code := host.System.Exec(nil, "node", dir+"/build.mjs"); code != 0 {
		t.Fatalf("vite exited with %d:\n%s", code, output)
	}
	serve := func(build string, flags ...string) []string {
		return append([]string{dir + "/node_modules/serve/build/main.js", host.System.Path(build), "--no-request-logging", "--listen", "tcp://127.0.0.1:{port}"}, flags...)
	}
	const (
		sticky    = "--sticky"
		forwarded = "--trusted-proxy=127.0.0.1"
		promoted  = "PROMOTED"
		blank     = "ROLLED_BACK.*returned HTML instead of a script"
	)
	api := dir + "/api.mjs"
	releases := []struct {
		name, proxyFlag string
		v1, v2          []string
		client          func(ctx context.Context, random *rand.Rand, url string)
		result          string
		*nodeService
	}{
		{name: "no-assets", proxyFlag: sticky, v1: serve("first", "-s"), v2: serve("no-assets", "-s"), client: browse, result: blank},
		{name: "wrong-base", proxyFlag: sticky, v1: serve("first", "-s"), v2: serve("wrong-base", "-s"), client: browse, result: blank},
		{name: "not-sticky", proxyFlag: forwarded, v1: serve("first", "-s"), v2: serve("no-assets", "-s"), client: browse, result: blank},
		{name: "api-denied", proxyFlag: forwarded, v1: []string{api}, v2: []string{api, "denied"}, client: query, result: "ROLLED_BACK.*returned GraphQL errors"},
		{name: "healthy", proxyFlag: sticky, v1: serve("first", "-s"), v2: serve("healthy", "-s"), client: browseOrCrawl, result: promoted},
		{name: "renamed", proxyFlag: sticky, v1: serve("named-v1"), v2: serve("named-v2"), client: browseOrCrawl, result: promoted},
		{name: "api-healthy", proxyFlag: forwarded, v1: []string{api}, v2: []string{api}, client: query, result: promoted},
	}
	for i, r := range releases {
		health := "/"
		if r.v1[0] == api {
			health = "/health"
		}
		releases[i].nodeService = startNodeService(t, host, r.name, health, r.proxyFlag)
		releases[i].run("v1", r.v1...)
		releases[i].awaitFirstVersion()
	}
	for _, r := range releases {
		r.release(r.v2...)
		r.watch.WaitForOutput("step 1/4")
		r.simulate(4, func(ctx context.Context, random *rand.Rand) { r.client(ctx, random, r.url) })
	}
	for _, r := range releases {
		r.expectResult(r.result)
	}
}

// A webClient is one visitor behind a load balancer.
type webClient struct {
	http.Client
	address string
}

func newWebClient(random *rand.Rand) *webClient {
	return &webClient{http.Client{Timeout: systest.Patience}, fmt.Sprintf("2001:db8:%x::1", random.IntN(1<<16))}
}

// send returns the body of the response, or "" if the request fails.
func (c *webClient) send(ctx context.Context, method, url, body string, header http.Header) string {
	request, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return ""
	}
	request.Header = header
	request.Header.Set("X-Forwarded-For", c.address)
	response, err := c.Do(request)
	if err != nil {
		return ""
	}
	defer func() { _ = response.Body.Close() }()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return ""
	}
	return string(text)
}

var assetPath = regexp.MustCompile(`(?:src|href)="(/[^"]+)"`)

// load requests the page, and then its script and style sheet with the given header.
func (c *webClient) load(ctx context.Context, url string, header http.Header) {
	page := c.send(ctx, http.MethodGet, url+"/", "", http.Header{"Accept": {"text/html"}})
	for _, match := range assetPath.FindAllStringSubmatch(page, -1) {
		c.send(ctx, http.MethodGet, url+match[1], "", header.Clone())
	}
}

func browse(ctx context.Context, random *rand.Rand, url string) {
	browser := newWebClient(random)
	browser.Jar, _ = cookiejar.New(nil) // cannot fail without options
	browser.load(ctx, url, http.Header{"Referer": {url + "/"}})
}

// browseOrCrawl keeps no cookie and sends no Referer for half of the visits.
func browseOrCrawl(ctx context.Context, random *rand.Rand, url string) {
	if random.IntN(2) == 0 {
		browse(ctx, random, url)
	} else {
		newWebClient(random).load(ctx, url, http.Header{})
	}
}

// query sends three queries. A tenth of them get an error from every version.
func query(ctx context.Context, random *rand.Rand, url string) {
	client := newWebClient(random)
	for range 3 {
		body := `{"query":"{ orders }"}`
		if random.IntN(10) == 0 {
			body = `{"query":"{ order(id: 7) }"}`
		}
		client.send(ctx, http.MethodPost, url+"/graphql", body, http.Header{"Content-Type": {"application/json"}})
	}
}
