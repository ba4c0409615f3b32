//go:build linux

package verdict

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// A setupSite is a Node.js application with mTLS and the flags that dona setup generates.
type setupSite struct {
	*systest.Cluster
	t                   *testing.T
	name, identity, url string
	runFlags            []string
	watch               *systest.Process
}

func startSetupSite(t *testing.T, c *systest.Cluster, name, health string, v1 ...string) *setupSite {
	var flags struct{ Run, Proxy string }
	text, err := os.ReadFile("../apps/testdata/setup.json")
	systest.Must(t, err)
	systest.Must(t, json.Unmarshal(text, &flags))
	address := c.Address()
	s := &setupSite{Cluster: c, t: t, name: name, identity: c.Enroll(name, "svc/"+name), url: "http://" + address}
	s.runFlags = append(strings.Fields(flags.Run), "--health", health, "--health-timeout", "30s")
	s.start("proxy", slices.Concat([]string{"proxy", "--service", name, "--listen", address, "--trusted-proxy", "127.0.0.1"}, strings.Fields(flags.Proxy)))
	s.run("v1", v1)
	s.MustDona("rollout watch", name, "--variant", "v1") // earlier requests would be an outage
	systest.Until(t, name+" to serve", func() bool {
		status, _ := systest.Get(s.url + health)
		return status == http.StatusOK
	})
	return s
}

func (s *setupSite) start(role string, args []string) *systest.Process {
	env := []string{"DONA_HOST=" + s.Hosts[0].GRPC, "DONA_IDENTITY=" + s.identity}
	return s.Start(s.name+"-"+role, env, s.Program("dona"), args...)
}

func (s *setupSite) run(variant string, args []string) *systest.Process {
	return s.start(variant, slices.Concat([]string{"run", s.name, "--variant", variant}, s.runFlags, []string{"--", "node"}, args))
}

// release starts v2. Latency is not compared, because a new process is slow on a busy machine.
func (s *setupSite) release(args ...string) *systest.Process {
	s.MustDona("rollout accept", s.name, "--variant", "v2", "--difference", "slow", "--reason", "busy machine")
	v2 := s.run("v2", args)
	env := []string{"DONA_HOST=" + s.Hosts[0].GRPC, "DONA_IDENTITY=" + s.Admin}
	s.watch = s.Start(s.name+"-watch", env, s.Program("dona"), "rollout", "watch", s.name, "--variant", "v2", "--max-wait", "12m")
	return v2
}

func (s *setupSite) expectResult(pattern string) {
	s.t.Helper()
	for s.watch.PID() != 0 { // until --max-wait, which is longer than the harness waits
		time.Sleep(100 * time.Millisecond)
	}
	output := s.watch.Output()
	s.t.Logf("%s:\n%s", s.name, output)
	if !regexp.MustCompile(pattern).MatchString(output) {
		s.t.Errorf("%s: the output above does not match %s", s.name, pattern)
	}
}

func TestGraphQLClients(t *testing.T) {
	systest.Long(t)
	if os.Getenv("DONA_TEST_SITES") == "" {
		t.Skip("takes ten minutes; run make test-sites")
	}
	dir := nodePackages(t, "graphql")
	c := systest.New(t, systest.Programs(t)).StartCluster("", "host")
	const promoted, named = "PROMOTED", "ROLLED_BACK.*ListG.*returned GraphQL errors"
	releases := []struct {
		server, client, broken, result string
		site                           *setupSite
		traffic                        *systest.Process
	}{
		{server: "yoga", client: "urql GET persisted 80", result: promoted},
		{server: "yoga", client: "urql POST persisted 80", result: promoted},
		{server: "yoga", client: "apollo GET persisted 100", result: promoted},
		{server: "apollo", client: "urql GET full 100", result: promoted},
		{server: "yoga", client: "urql GET full 100", broken: "listG", result: named},
		{server: "apollo", client: "apollo GET persisted 100", broken: "listG", result: named},
	}
	server := dir + "/server.mjs"
	for i := range releases {
		r := &releases[i]
		name := strings.ToLower(strings.Join(strings.Fields(fmt.Sprint(r.server, " ", r.client, " ", r.broken)), "-"))
		r.site = startSetupSite(t, c, name, "/graphql?query=%7B__typename%7D", server, r.server)
		r.traffic = c.Start(name+"-client", nil, "node", append([]string{dir + "/client.mjs", r.site.url + "/graphql"}, strings.Fields(r.client)...)...)
	}
	for _, r := range releases {
		r.traffic.WaitForOutput("warm")
		r.site.release(server, r.server, r.broken)
	}
	for _, r := range releases {
		r.site.expectResult(r.result)
		if output := r.traffic.Output(); strings.Contains(output, "PersistedQueryNotFound") {
			t.Errorf("%s: a cache miss has failed a query:\n%s", r.site.name, output)
		}
	}
}

// inspectedAPI serves its first argument. The second one is the name of an error that it logs.
const inspectedAPI = `
const [body, name] = process.argv.slice(2);
class Named extends Error { name = name }
function reserve() { console.error(new Named("planted")) }
require("node:http").createServer((request, response) => {
  if (request.url === "/crash" && name) {
    for (let i = 0; i < 3000; i++) console.log("a".repeat(109));
    console.log("LAST");
    process.exit(1);
  }
  if (name) reserve();
  response.setHeader("Content-Type", "application/json");
  response.end(request.url === "/orders" ? body : "{}");
}).listen(process.env.PORT, "127.0.0.1");
`

func TestInspectedFieldsAndOutput(t *testing.T) {
	systest.Long(t)
	systest.Tool(t, "node")
	c := systest.New(t, systest.Programs(t)).StartCluster("", "host")
	api := c.Write("api.js", inspectedAPI)
	const account = `{"iban":"DE1","bic":"X","holder":"a"}`
	for name, bodies := range map[string][2]string{
		"hydra":   {`{"@id":"/orders","hydra:member":[{"id":1}]}`, `{"@id":"/orders","member":[{"id":1}]}`},
		"file":    {`{"name":"a","sha256":"b","größe":1}`, `{"name":"a"}`},
		"account": {account, `{"iban":"DE1","holder":"a"}`},
	} {
		s := startSetupSite(t, c, name, "/", api, bodies[0])
		s.release(api, bodies[1])
		for visitor := 0; s.watch.PID() != 0; visitor++ {
			client := webClient{http.Client{Timeout: systest.Patience}, fmt.Sprint("192.0.2.", 1+visitor%200)}
			client.send(t.Context(), http.MethodGet, s.url+"/orders", "", http.Header{})
			time.Sleep(100 * time.Millisecond)
		}
		s.expectResult(`ROLLED_BACK.*#[0-9a-f]{4} is missing on v2`)
	}

	s := startSetupSite(t, c, "stock", "/", api, account)
	v2 := s.release(api, account, "OutOfStock")
	systest.Until(t, "a warning", func() bool {
		return strings.Contains(string(c.MustDona("status stock")), "v2 prints a new uncaught error: OutOfStock at api.js:4 in reserve")
	})
	systest.Until(t, "the last line of v2", func() bool {
		systest.Get(s.url + "/crash")
		return strings.Contains(v2.Output(), "LAST")
	})
}
