//go:build linux

package api

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

// A store has shop in us-east, and pay in eu-west and us-east. Its payments must stay in eu-west.
type store struct {
	*sandbox
	mu   sync.Mutex
	seen map[string]int // requests by endpoint
}

const (
	payments = "shop.example.com/pay"
	attempts = 40
)

func newStore(t *testing.T) (s *store, stopHost func()) {
	s = &store{sandbox: newSandbox(t), seen: map[string]int{}}
	host := s.StartHost("--dev")
	client := workload.Client(t, s.Host)
	for _, id := range []string{"shop.us-east", "pay.eu-west", "pay.us-east"} {
		service, region, _ := strings.Cut(id, ".")
		address := systest.Serve(t, func(http.ResponseWriter, *http.Request) {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.seen[id]++
		})
		_, err := client.Register(t.Context(), dona.OwnEndpoint{Service: service, ID: id, Address: address, Variant: "v1", Region: region})
		s.Must(err)
		s.AwaitOutput("dona status "+service, id)
	}
	s.Sh("dona ingress set shop shop.example.com; dona ingress set pay %s --region eu-west", payments)
	return s, host.Kill
}

// proxy starts one, and returns its address once it serves url.
func (s *store) proxy(caller, flags, url string) string {
	address := s.Address()
	s.Background(caller, "dona proxy --caller %s --listen %s %s", caller, address, flags)
	s.await(address, url, http.StatusOK)
	return address
}

// awaitConnected waits until the hosts have recorded a caller of pay.
func (s *store) awaitConnected(caller string) {
	s.Helper()
	s.AwaitOutput("dona region set mars --boundary space --dry-run | grep -w pay", caller)
}

func (s *store) get(proxy, url string) int {
	host, path, _ := strings.Cut(url, "/")
	req, err := http.NewRequestWithContext(s.Context(), http.MethodGet, "http://"+proxy+"/"+path, nil)
	s.Must(err)
	req.Host = host
	response, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0
	}
	_, _ = io.Copy(io.Discard, response.Body)
	_ = response.Body.Close()
	return response.StatusCode
}

func (s *store) await(proxy, url string, status int) {
	s.Helper()
	systest.Until(s, fmt.Sprint(status, " for ", url), func() bool { return s.get(proxy, url) == status })
}

// expect sends requests that must all reach one endpoint or, if that is empty, get 503 and reach none.
func (s *store) expect(proxy, url, endpoint string) {
	s.Helper()
	want, wantStatus := map[string]int{endpoint: attempts}, http.StatusOK
	if endpoint == "" {
		want, wantStatus = map[string]int{}, http.StatusServiceUnavailable
	}
	s.mu.Lock()
	clear(s.seen)
	s.mu.Unlock()
	statuses := map[int]int{}
	for range attempts {
		statuses[s.get(proxy, url)]++
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !maps.Equal(s.seen, want) || statuses[wantStatus] != attempts {
		s.Errorf("%s: the servers saw %v, want %v; the statuses are %v", url, s.seen, want, statuses)
	}
}

func TestAHiddenRouteNeverReachesABroaderRule(t *testing.T) {
	s, stopHost := newStore(t)
	s.Sh("dona share set pay --consumer web")
	const flags = "--cache-dir cache"
	edge := s.proxy("edge", flags, "shop.example.com/")
	s.expect(edge, payments, "")
	s.expect(edge, "shop.example.com/payroll", "shop.us-east")
	s.AwaitOutput("dona status pay", "dona share add pay --consumer edge")
	s.MustPrint(2, "reserved", "dona flag set dona-hidden-route dark --type bool")

	s.Sh("dona share set pay --consumer web,edge")
	s.await(edge, payments, http.StatusOK)
	s.expect(edge, payments, "pay.eu-west")

	s.Sh("dona share remove pay --consumer edge")
	s.await(edge, payments, http.StatusServiceUnavailable)
	systest.Until(t, "a cache that hides the rule", func() bool {
		return s.Command("grep -q dona-hidden-route $(find cache -name 'ingress.*')").Run() == nil
	})
	s.expect(edge, payments, "")

	stopHost()
	s.expect(s.proxy("edge", flags, "shop.example.com/"), payments, "")
}

func TestDeletingAServiceGivesNoRequestToAnother(t *testing.T) {
	s, _ := newStore(t)
	s.Sh("dona flag set old dark --type bool; dona ingress set old shop.example.com/old; dona ingress set old old.example.com")
	s.MustPrint(1, "requests for shop.example.com/old would go to service shop", "dona service delete old")
	s.Sh("dona ingress delete old shop.example.com/old; dona ingress set shop '*.example.com/cart'")
	s.MustPrint(1, "requests for old.example.com/ would go to service shop", "dona service delete old")
	s.Sh("dona ingress delete shop '*.example.com/cart'; dona service delete old")
}

func TestSetCommandsKeepOmittedRegions(t *testing.T) {
	s, _ := newStore(t)
	s.MustPrint(0, "eu-west", "dona ingress set pay "+payments)
	edge := s.proxy("edge", "--region us-east", payments)
	s.expect(edge, payments, "pay.eu-west")
	s.MustPrint(0, "any", "dona ingress set pay "+payments+" --clear-regions")

	s.Sh("dona share set shop --consumer web,edge --region us-east")
	s.MustPrint(0, "in us-east", "dona share set shop --consumer web,edge,reports")
	web := s.Address()
	s.Background("web", "dona proxy --caller web --region eu-west --service shop --listen %s", web)
	s.await(web, "shop/", http.StatusServiceUnavailable)
	s.expect(web, "shop/", "")
	s.Sh("dona share set shop --consumer web,edge --clear-regions")
	s.await(web, "shop/", http.StatusOK)
	s.MustPrint(2, "cannot be combined", "dona share set shop --consumer web --clear-regions --region eu-west")
}

func TestNoCommandCutsOffACallerWithoutForce(t *testing.T) {
	s, _ := newStore(t)
	s.Sh("dona share set pay --consumer '*'; dona policy set pay --region eu-west")
	edge := s.proxy("edge", "--region us-east", payments)
	web := s.proxy("web", "--region eu-west --service pay", "pay/")
	s.awaitConnected("edge")
	s.awaitConnected("web")
	s.Write("cut.yaml", "{service: shop, flags: {dark: {type: bool}}}\n---\n{service: pay, sharing: {consumers: [edge]}}")

	for command, callers := range map[string]string{
		"share set pay --consumer edge,reports":           "web in eu-west",
		"share set pay --consumer '*' --region eu-west":   "edge in us-east",
		"share remove pay --consumer '*'":                 "edge in us-east, web in eu-west",
		"ingress set pay " + payments + " --region mars":  "edge in us-east for " + payments,
		"policy set pay --region us-east":                 "edge in us-east for " + payments,
		"policy set pay --region mars --strategy random":  "edge in us-east, edge in us-east for " + payments + ", web in eu-west",
		"apply -f cut.yaml":                               "web in eu-west",
		"--json share set pay --consumer edge,statistics": "web in eu-west",
	} {
		s.MustPrint(systest.ExitRefused, "callers of pay: "+callers, "dona "+command)
	}
	s.MustPrint(5, "cut off these callers of pay: web in eu-west", "dona diff -f cut.yaml")
	s.MustPrint(0, "no flags", "dona flag list shop")
	s.expect(edge, payments, "pay.eu-west")
	s.expect(web, "pay/", "pay.eu-west")

	s.Sh("dona policy set pay --region eu-west,eu-central; dona share set pay --consumer web,edge")
	s.Sh("dona apply -f cut.yaml --force")
	s.await(web, "pay/", http.StatusServiceUnavailable)
	s.expect(web, "pay/", "")
	s.expect(edge, payments, "pay.eu-west")
	s.Sh("dona policy set pay --region mars --force")
	s.await(edge, payments, http.StatusServiceUnavailable)
	s.expect(edge, payments, "")
}

func TestApplyNamesRemovedChecksAndApprovals(t *testing.T) {
	s := newSandbox(t)
	s.StartHost("--dev")
	prometheus := systest.Serve(t, http.NotFound)
	check := func(name string) string {
		return fmt.Sprintf(`analysis: [{name: %s, prometheus_url: "http://%s", query: up, max: 1}]`, name, prometheus)
	}
	s.Write("api.yaml", "{service: api, rollout: {auto: true, steps: [{percent: 10, approve: true}, 100], "+check("errors")+"}}")
	s.Sh("dona apply -f api.yaml")
	for _, c := range []struct{ file, flags, removed string }{
		{"rollout: {auto: true, " + check("latency") + "}", "", `the check "errors"`},
		{"rollout: {steps: [20, 100]}", "", "the approval at 10%"},
		{"", "--prune", `the check "latency"`},
	} {
		s.Write("api.yaml", "{service: api, "+c.file+"}")
		want := "the file removes " + c.removed
		s.MustPrint(5, want+"\n", "dona diff -f api.yaml "+c.flags)
		s.MustPrint(5, fmt.Sprintf("%q", want), "dona diff --json -f api.yaml "+c.flags)
		s.MustPrint(0, want+"\n", "dona apply -f api.yaml "+c.flags)
	}
}
