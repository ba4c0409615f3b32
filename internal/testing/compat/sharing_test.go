//go:build compat

package compat

import (
	"slices"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// TestUpgradeSharesADatabaseWithItsCallers runs one host of each version. Both must admit the running
// caller of an existing TCP service, and neither may open a new one.
func TestUpgradeSharesADatabaseWithItsCallers(t *testing.T) {
	t.Parallel()
	g := newGuide(t, current, released)
	g.sh(releasedPair)
	upgraded, previous := g.local("127.0.0.1:7600"), g.local("127.0.0.1:7610")
	for _, service := range []string{"db", "fresh", "reports", "blog"} {
		g.enroll("--service "+service, service)
	}
	serve := func(v version, service, host string) {
		g.register(v, service, "--variant", "v1", "--tcp", "--mtls", "--host", host,
			"--address", g.Address(), "--app-address", g.respondWith(service)).WaitForOutput("endpoint registered")
	}
	call := func(caller, service string) *dbCaller {
		c := &dbCaller{address: g.Address(), primary: service}
		c.Process = g.register(released, caller, "--variant", "v1", "--host", previous, "--address", g.respondWith(caller),
			"--call", "tcp:"+service+"="+c.address, "--stop-timeout", "1ms")
		return c
	}
	serve(released, "db", previous)
	reports := call("reports", "db")
	systest.Within(t, patience, reports.call)
	stopCalls := keepCalling(t, reports.call)

	g.install(current)
	g.sh(`kill $a; wait $a; dona-host --config a/dona.yaml & a=$!
until curl -fs --cacert bundle.pem https://127.0.0.1:7602/readyz; do sleep 1; done`)
	serve(current, "fresh", upgraded)
	call("blog", "fresh").WaitForOutput("access denied")

	g.cli = current
	rule := func(service string) *donav1.SharedService {
		return query(g.deployment, &donav1.SharedService{}, "share show "+service+" --host "+upgraded)
	}
	if _, err := g.Run(current.program("dona"), "share", "add", "fresh", "--consumer", "blog", "--host", previous); err == nil {
		t.Error("the previous release has accepted dona share add")
	}
	g.cli = released
	g.dona("share clear fresh --host " + previous)
	g.cli = current
	systest.UntilWithin(t, patience, "the rule of db", func() bool { return len(rule("db").GetConsumers()) > 0 })
	if got := rule("db").GetConsumers(); !slices.Equal(got, []string{"reports"}) {
		t.Errorf("db is shared with %q", got)
	}
	if got := rule("fresh"); !got.GetNobody() {
		t.Errorf("a service that was created closed has %v", got)
	}
	call("blog", "db").WaitForOutput("access denied")
	call("reports", "fresh").WaitForOutput("access denied")
	stopCalls()
}
