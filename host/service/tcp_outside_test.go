package service_test

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// withDatabases defines regions, and registers endpoints in order by a list such as "e=eu u=us".
func withDatabases(t *testing.T, regions, endpoints string) *world {
	w := newWorld(t)
	w.defineRegions(regions)
	for entry := range strings.FieldsSeq(endpoints) {
		id, region, _ := strings.Cut(entry, "=")
		w.register(instance(id, "v1", "tcp "+region))
	}
	return w
}

func (w *world) expectNoWarning() {
	w.tb.Helper()
	if got := w.connectionStatus().Warnings; len(got) > 0 {
		w.tb.Errorf("the warnings are %q", got)
	}
}

func TestOutsideCallersGetTheirOwnDatabaseOrNone(t *testing.T) {
	w := withDatabases(t, "eu=europe us=", "e=eu u=us")
	w.expectPrimaries("eu=e us=")
	w.expectWarning("dona region set us --boundary us; to let them use e instead, run dona policy set web --primary e --primary-for us")
	must(t, w.switchTo("e", ""))
	for _, callers := range []string{"", "us"} {
		expectRefusal(t, w.switchTo("u", callers), refusal.Precondition, "dona region set us --boundary us")
	}
	w.expectPrimaries("eu=e us=")
	w.defineRegions("eu=europe us=us")
	w.expectPrimaries("eu=e us=u")
	w.expectNoWarning()
}

func TestABoundaryGetsNoPrimaryBesideThatOfOutsideCallers(t *testing.T) {
	w := withDatabases(t, "eu=europe lab= us=", "u=us e=eu")
	w.expectPrimaries("eu= lab=u us=u")
	w.expectWarning("callers in boundary europe get no connection, because callers outside every boundary use u")
	expectRefusal(t, w.switchTo("e", ""), refusal.Precondition, "dona region set us --boundary us")
	w.defineRegions("eu=europe lab= us=us")
	w.expectPrimaries("eu=e lab= us=u")
}

func TestAGrantFollowsAFailoverInsideTheBoundary(t *testing.T) {
	w := withDatabases(t, "eu=europe eu2=europe us=", "e=eu e2=eu2")
	must(t, w.switchTo("e", "us"))
	w.expectPrimaries("eu=e us=e")
	w.expectNoWarning()
	for _, callers := range []string{"eu", "us"} {
		expectRefusal(t, w.switchTo("e2", callers), refusal.Precondition, "between two databases")
	}
	must(t, w.switchTo("e2", ""))
	w.expectPrimaries("eu=e2 us=e2")
}

func TestALaterBoundaryKeepsOutsideCallersOut(t *testing.T) {
	w := withDatabases(t, "eu= us=", "e=eu e2=eu")
	w.defineRegions("eu=europe us=")
	w.expectPrimaries("eu=e us=")
	if got := w.build(nil).ForCaller("us", netip.Addr{}).Config.Connection.Primary; got != connections.NoPrimary {
		t.Errorf("open sessions are not closed: the primary is %q", got)
	}
	must(t, w.switchTo("e2", ""))
	w.expectPrimaries("eu=e2 us=")
	w.defineRegions("eu= us=")
	w.expectPrimaries("eu=e2 us=e2")

	must(t, w.switchTo("e2", "us")) // in advance, so that they lose no connection
	w.defineRegions("eu=europe us=")
	w.expectPrimaries("eu=e2 us=e2")
}

func TestRemovingOneOfTwoBoundariesSplitsNoCustomer(t *testing.T) {
	w := withDatabases(t, "eu=europe us=america", "e=eu u=us e2=eu u2=us")
	w.defineRegions("eu=europe us=")
	w.expectPrimaries("eu=e us=")
	w.expectWarning("dona region set us --boundary us")
	expectRefusal(t, w.switchTo("u2", ""), refusal.Precondition, "between two databases")
	must(t, w.switchTo("e2", ""))
	w.defineRegions("eu=europe us=america")
	w.expectPrimaries("eu=e2 us=u")
}

// storeEarlierRule gives the outside callers a primary, as 0.10.0 did.
func (w *world) storeEarlierRule(id, region string) {
	w.update(func(tx store.Tx) error {
		record, err := connections.Load(tx, "web")
		if err != nil {
			return err
		}
		record.Tcp.Outside = statev1.TcpRule_OUTSIDE_UNSPECIFIED
		record.Tcp.Primaries["us"] = &statev1.PrimaryEndpoint{Id: id, Region: region}
		return store.Save(tx, connections.Key("web"), record)
	})
}

func (w *world) recordCall(callerRegion, boundary string, result residency.Result) {
	w.update(func(tx store.Tx) error {
		pending, err := w.audit.Pending(tx, "web", "host:h1")
		if err != nil {
			return err
		}
		now := tx.Now().UnixMilli()
		pending.Counts().Flow(residency.Flow{
			CallerRegion: callerRegion, CallerSource: residency.Declared, Boundary: boundary,
			EndpointRegion: "eu", EndpointSource: residency.Declared, Result: result, Count: 1, FromMS: now, ToMS: now,
		}, time.Minute)
		return pending.Save(tx)
	})
}

func TestUpgradeKeepsOnlyAssignmentsThatMayBeInUse(t *testing.T) {
	const regions = "eu=europe us="
	t.Run("only the boundary has connected", func(t *testing.T) {
		w := withDatabases(t, regions, "e=eu u=us")
		w.storeEarlierRule("e", "eu")
		w.recordCall("eu", "europe", residency.Inside)
		w.expectPrimaries("eu=e us=e") // until it is reviewed
		w.defineRegions(regions)
		w.expectPrimaries("eu=e us=")
		w.defineRegions("eu=europe us=us")
		w.expectPrimaries("eu=e us=u")
	})
	t.Run("outside callers have connected", func(t *testing.T) {
		w := withDatabases(t, regions, "e=eu")
		w.storeEarlierRule("e", "eu")
		w.recordCall("us", "", residency.Unbounded)
		w.defineRegions(regions)
		w.expectPrimaries("eu=e us=e")
		w.expectWarning("confirm that with dona policy set web --primary e --primary-for us")
		must(t, w.switchTo("e", "us"))
		w.expectNoWarning()
	})
	t.Run("the assignment is older than the regions", func(t *testing.T) {
		w := withDatabases(t, "", "e=eu")
		w.defineRegions(regions)
		w.storeEarlierRule("e", "eu")
		w.defineRegions(regions)
		w.expectPrimaries("eu=e us=e")
	})
	t.Run("outside callers have their own database", func(t *testing.T) {
		w := withDatabases(t, regions, "e=eu u=us e2=eu u2=us")
		w.storeEarlierRule("u", "us")
		w.defineRegions(regions)
		w.expectWarning("a customer's calls can move between two databases; give each its own boundary: dona region set us --boundary us")
		must(t, w.switchTo("u2", "us"))
		must(t, w.switchTo("e2", ""))
		w.expectPrimaries("eu=e2 us=u2")
		w.defineRegions("eu=europe us=us")
		w.expectNoWarning()
		w.defineRegions(regions)
		w.expectPrimaries("eu=e2 us=")
	})
}

func TestAnExceptionGrantsNothingAfterItEnds(t *testing.T) {
	w := withDatabases(t, "eu=europe us=", "e=eu")
	must(t, w.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(true)}))
	w.expectPrimaries("eu=e us=e")
	must(t, w.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(false)}))
	w.expectPrimaries("eu=e us=")
}
