//go:build linux

package pooltraffic

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// Each client does one kind of thing, so its row shows how that is counted.
func TestResultsAreToldApart(t *testing.T) {
	p := startPool(t)
	g, curl := p.gateways[0], systest.Tool(t, "curl")
	const each = 8
	for range each { // curl sends its login only after a 407
		_, err := p.Run(curl, "--fail", "--noproxy", "", "--proxy", g.listen, "--proxy-anyauth", "--proxy-user", "ann:"+password,
			"http://"+net.JoinHostPort(openSite, p.port))
		systest.Must(t, err)
	}
	for _, exit := range p.exits {
		p.refusedByStrict.Store(exit, true)
	}
	for _, protocol := range protocols {
		for range each {
			p.request(g, protocol, "ann", openSite)
			p.request(g, protocol, "eve", "stranger.example")
		}
		systest.Until(t, "the tunnels to close", func() bool { return systest.Metric(g.admin, "proxy_gateway_tunnels") == "0" })
		for range each {
			p.request(g, protocol, "bob", "127.0.0.2") // nothing listens there
		}
	}
	p.request(g, "http", "bob", strictSite)
	p.awaitEqualTotals()

	out := string(p.MustDona("pool traffic"))
	t.Log(out)
	if strings.Contains(out, "stranger") {
		t.Error("a client without a login has written a site's name")
	}
	var got []string
	for _, r := range query(p, &controlplanev1.GetTrafficResponse{}, "pool traffic").Clients {
		c := r.Counts
		got = append(got, fmt.Sprint(r.Name, " ", c.Requests, c.RejectedRequests, c.RefusedRequests, c.FailedRequests, c.FailedAttempts))
	}
	if got := strings.Join(got, ", "); got != "bob 25 0 25 0 0, ann 32 0 0 0 0, (none) 24 24 0 0 0" {
		t.Errorf("the clients' requests, rejected, refused, failed and failed attempts are %s", got)
	}
	for result, want := range map[string]string{"served": "32", "rejected": "24", "refused": "25", "failed": "0"} {
		if got := systest.Metric(g.admin, `proxy_gateway_finished_requests_total{result="`+result+`"}`); got != want {
			t.Errorf("the gateway counts %s %s requests, want %s", got, result, want)
		}
	}
}
