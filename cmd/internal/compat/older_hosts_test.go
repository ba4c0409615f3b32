//go:build compat

package compat

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/store/redis/redistest"
	"github.com/dodona-project/dodona/internal/residency"
	"github.com/dodona-project/dodona/internal/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func before090(v version) bool { return !since080(v) || v.name == "0.8.0" }

func TestOlderHostPreventsRegions(t *testing.T) {
	eachReleaseIf(t, before090, testOlderHostPreventsRegions)
}

func testOlderHostPreventsRegions(t *testing.T, released version) {
	r := newRegional(t, released, "redis://"+redistest.Start(t, redistest.Safe...).Addr)
	r.startHost(current)
	must(t, os.CopyFS(r.Path("older/ca"), os.DirFS(r.Path("host/data/ca"))))
	_, err := r.Run("sh", "-ec", "cp -p host/data/attestation.key older/; chmod -R go= older")
	must(t, err)
	address := r.Address()
	older := r.Start("older", []string{
		"DONA_DATA_DIR=" + r.Path("older"), "DONA_GRPC_LISTEN=" + address,
		"DONA_HTTP_LISTEN=" + r.Address(), "DONA_BOOTSTRAP_LISTEN=" + r.Address(),
	}, released.program("dona-host"), "--config", r.Path("host/dona.yaml"))
	systest.Within(t, patience, func() error {
		_, err := r.Run(current.program("dona"), "--host", address, "services")
		return err
	})

	const rejection = "regions require every host to run 0.9.0 or later"
	set := strings.Fields("--timeout 1m region set eu --boundary europe --force")
	if out, code := r.Exec(nil, current.program("dona"), set...); code == 0 || !strings.Contains(out, rejection) {
		t.Fatalf("with an older host, region set exited with %d: %s", code, out)
	}
	if regions := query(r.deployment, &donav1.ListRegionsReply{}, "region list").GetRegions(); len(regions) > 0 {
		t.Fatalf("the rejected command left %v", regions)
	}

	older.Stop(patience)
	systest.Within(t, patience, func() error {
		_, err := r.Run(current.program("dona"), set...)
		return err
	})
	must(t, older.Start())
	r.awaitAlarm("ignores regions")
	systest.Until(t, "the gap", func() bool {
		_, page := r.fetchReport("@host")
		return strings.Contains(page, string(residency.OlderHost))
	})
	r.expectVerified(released, "@host", residency.KindGap)
}

// bounded is a deployment with a boundary, and a caller inside it.
type bounded struct {
	*regional
	eu *caller
}

// newBounded has two services: cart is older than the regions, and pay is newer.
func newBounded(t *testing.T, released version) bounded {
	r := newRegional(t, released, "embedded")
	env := r.Env
	r.Env = append(slices.Clone(env), "DONA_AUDIT_SUMMARY_INTERVAL=1h") // only a fetch chains the counts
	r.startHost(current)
	r.Env = env // 0.1.0 rejects that setting
	r.enroll("--service edge", "edge")
	r.addService("cart", "v1-eu", "v1-us")
	r.setRegions()
	r.addService("pay", "v1-eu", "v1-us")
	b := bounded{r, r.startCaller(sdkOf(current), "eu", "cache", r.address)}
	for _, service := range r.services {
		b.eu.await(service, "v1-eu")
	}
	r.awaitFlows(nil)
	return b
}

// switchTo replaces the host, and waits until the endpoints have returned.
func (b bounded) switchTo(v version) {
	b.t.Helper()
	b.stopHost()
	b.startHost(v)
	b.dona("store check")
	for _, service := range b.services {
		b.awaitEndpoints(service, 2)
	}
}

// loggedCalls returns how many calls to a service are in the audit log.
func (b bounded) loggedCalls(service string) (n uint64) {
	b.t.Helper()
	for _, f := range b.flows(service) {
		n += f.Count
	}
	return n
}

// TestDowngradeWithoutRegions follows the manual, and deletes the regions first.
func TestDowngradeWithoutRegions(t *testing.T) {
	eachReleaseIf(t, before090, testDowngradeWithoutRegions)
}

func testDowngradeWithoutRegions(t *testing.T, released version) {
	b := newBounded(t, released)
	reported := b.loggedCalls("pay") + callsPerRound
	b.eu.expect("pay", "v1-eu")
	b.awaitReported("pay", reported)
	b.dona("region delete eu")
	b.dona("region delete us")
	b.dona("attest fetch --all --out last-reports")
	for _, service := range b.services {
		b.awaitWatchers(service, 1)
	}

	b.switchTo(released)
	for _, service := range b.services {
		b.awaitWatchers(service, 1)
		b.eu.await(service, "v1-eu", "v1-us")
	}
	if log := b.eu.Output(); strings.Contains(log, "snapshot rejected") {
		t.Errorf("the caller rejected a snapshot:\n%s", log)
	}
	if n := b.loggedCalls("pay"); n != reported {
		t.Errorf("the audit log has %d calls, want %d", n, reported)
	}
	b.expectVerified(released, "pay", residency.KindFlow)
	b.expectVerified(released, "@host", residency.KindRegionDelete)
}

// awaitReported waits until the host has counted n calls to a service, without chaining them.
func (b bounded) awaitReported(service string, n uint64) {
	b.t.Helper()
	client := donav1.NewRegionsClient(b.connect("host/admin/operator", b.address))
	systest.Within(b.t, patience, func() error {
		recent, err := client.ListRecentFlows(b.t.Context(), &donav1.ListRecentFlowsRequest{})
		var counted uint64
		for _, f := range recent.GetFlows() {
			if f.GetService() == service {
				counted += f.GetCount()
			}
		}
		if err == nil && counted < n {
			err = fmt.Errorf("the host has counted %d calls, want %d", counted, n)
		}
		return err
	})
}

// TestDowngradeWithRegions checks what the manual says about leaving the regions in the store.
func TestDowngradeWithRegions(t *testing.T) { eachReleaseIf(t, before090, testDowngradeWithRegions) }

func testDowngradeWithRegions(t *testing.T, released version) {
	b := newBounded(t, released)
	logged := b.loggedCalls("pay")
	b.eu.expect("pay", "v1-eu")
	b.awaitReported("pay", logged+callsPerRound)

	b.switchTo(released)
	for _, service := range b.services {
		b.eu.await(service, "v1-eu", "v1-us")
	}
	if n := b.loggedCalls("pay"); n != logged {
		t.Errorf("the audit log has %d calls, want the %d that were chained before the downgrade", n, logged)
	}
	entries := []string{residency.KindFlow}
	if released.name != "0.1.0" { // which does not read pending counts
		entries = append(entries, `"reason":"corrupt"`)
	}
	b.expectVerified(released, "pay", entries...)

	b.switchTo(current)
	for _, service := range b.services {
		b.eu.await(service, "v1-eu") // the host may delay its first snapshot while endpoints register again
		b.eu.expect(service, "v1-eu")
	}
}
