package service_test

import (
	"context"
	"net/netip"
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func replica(id string) *donav1.EndpointHeartbeat {
	b := instance(id, "v1", "tcp")
	b.Replica = true
	return b
}

func (w *world) setStrategy(admin bool, strategy, primary string) error {
	accept := func(context.Context, string, *structpb.Struct) error { return nil }
	req := &donav1.SetServicePolicyRequest{Service: "web", Strategy: strategy, Primary: primary}
	return w.plane.SetPolicy(service.WithAdmin(w.tb.Context(), admin), "operator", req, accept, accept)
}

// expectBalanced checks the eligible endpoints of the callers in a region, followed by their last resort.
func (w *world) expectBalanced(region, want string) {
	w.tb.Helper()
	c := w.build(nil).ForCaller(region, netip.Addr{}).Config
	if got := reachable(c); got != want || !c.Connection.Balanced || c.Connection.Primary != "" {
		w.tb.Errorf("callers in %q reach %q with %v, want %q", region, got, c.Connection, want)
	}
}

func (w *world) registrationWarning(b *donav1.EndpointHeartbeat) (warning string) {
	w.register(b)
	w.view(func(tx store.ReadTx) (err error) {
		warning, err = connections.Warning(tx, b)
		return err
	})
	return warning
}

func TestOnlyAnOperatorChoosesAReplica(t *testing.T) {
	w := newWorld(t)
	if w.registrationWarning(replica("r1")) == "" {
		t.Error("a replica without a primary gets no warning")
	}
	w.expectPrimaries("=")
	w.register(instance("main", "v1", "tcp"))
	if got := w.registrationWarning(replica("r2")); got != "" {
		t.Errorf("a replica beside its primary gets the warning %q", got)
	}
	w.expectPrimaries("=main")
	if got := w.connectionStatus().Connections.Replicas; !slices.Equal(got, []string{"r1", "r2"}) {
		t.Errorf("the replicas are %v", got)
	}
	must(t, w.switchTo("r1", ""))
	w.register(replica("r1"))
	w.expectPrimaries("=r1")
}

func TestRemovingTheReplicaFlagMakesAFirstPrimary(t *testing.T) {
	w := newWorld(t)
	w.register(replica("a"))
	w.register(instance("a", "v1", "tcp"))
	w.expectPrimaries("=a")
}

func TestOnlyAnAdminBalancesATCPService(t *testing.T) {
	w := withDatabases(t, "", "b= a= c=")
	expectRefusal(t, w.setStrategy(false, "round-robin", ""), refusal.Denied, "requires the admin role")
	w.expectPrimaries("=b")
	must(t, w.setStrategy(true, "round-robin", ""))
	w.expectBalanced("", "a b c")
	if status := w.connectionStatus().Connections; !status.Balanced || len(status.Primaries)+len(status.WaitingEndpoints) > 0 {
		t.Errorf("the status is %v", status)
	}
	w.end("a")
	w.heartbeat(instance("c", "v1", "tcp crashed"))
	w.expectBalanced("", "b a") // a is silent
	w.register(instance("c", "v1", "tcp"))

	must(t, w.setStrategy(false, "least-connections", ""))
	expectRefusal(t, w.setStrategy(false, "default", ""), refusal.Denied, "requires the admin role")
	expectRefusal(t, w.switchTo("c", ""), refusal.Precondition, "--strategy default")
	must(t, w.setStrategy(true, "default", ""))
	w.expectPrimaries("=b")
	must(t, w.setStrategy(true, "round-robin", ""))
	must(t, w.setStrategy(true, "default", "c"))
	w.expectPrimaries("=c")
}

func TestAnEarlierStrategySpreadsNoWrites(t *testing.T) {
	w := newWorld(t)
	must(t, w.setStrategy(true, "round-robin", ""))
	w.register(instance("a", "v1", "tcp"))
	w.register(instance("b", "v1", "tcp"))
	w.expectPrimaries("=a")
	reply := &donav1.StatusReply{Config: &donav1.ConfigSnapshot{}, Policy: &donav1.ServicePolicy{Strategy: "round-robin"}}
	built := w.build(nil)
	w.view(func(tx store.ReadTx) error { return built.AddConnectionStatus(tx, reply) })
	if want := connections.UnusedStrategyWarning("web", "round-robin"); !slices.Contains(reply.Warnings, want) {
		t.Errorf("the warnings are %q", reply.Warnings)
	}
	must(t, w.setStrategy(true, "round-robin", ""))
	w.expectBalanced("", "a b")
}

func TestAPrimaryAndAReplicaAreNeverBalancedTogether(t *testing.T) {
	t.Run("both are there", func(t *testing.T) {
		w := withDatabases(t, "", "main=")
		w.register(replica("r"))
		const pair = "its primary (main) and its replicas (r)"
		expectRefusal(t, w.setStrategy(true, "round-robin", ""), refusal.Precondition, pair)
		w.end("main")
		expectRefusal(t, w.setStrategy(true, "round-robin", ""), refusal.Precondition, pair)
	})
	t.Run("a replica joins", func(t *testing.T) {
		w := withDatabases(t, "", "a=")
		must(t, w.setStrategy(true, "round-robin", ""))
		if w.registrationWarning(replica("r")) == "" {
			t.Error("the replica gets no warning")
		}
		w.expectBalanced("", "a")
		w.expectWarning("those with it get no connections: r")
		w.heartbeat(instance("a", "v1", "tcp crashed"))
		w.expectBalanced("", "")
		w.end("r")
		w.expectBalanced("", "")
	})
	t.Run("a primary joins", func(t *testing.T) {
		w := newWorld(t)
		w.register(replica("r1"))
		w.register(replica("r2"))
		must(t, w.setStrategy(true, "round-robin", ""))
		w.register(instance("main", "v1", "tcp"))
		w.expectBalanced("", "r1 r2")
		must(t, w.setStrategy(true, "default", ""))
		w.expectPrimaries("=main")
	})
}

func TestBalancingLetsNoCallerIntoABoundary(t *testing.T) {
	w := withDatabases(t, "eu=europe us=", "e1=eu e2=eu")
	must(t, w.setStrategy(true, "round-robin", ""))
	w.expectBalanced("eu", "e1 e2")
	w.expectBalanced("us", "")
	w.expectWarning("dona policy set web --primary e1 --primary-for us")
	w.register(instance("u", "v1", "tcp us"))
	w.expectBalanced("us", "u")
	must(t, w.switchTo("e1", "us"))
	w.expectBalanced("us", "e1 e2 u")
	w.expectBalanced("eu", "e1 e2")
}

// databasePod returns the heartbeat of a pod at an address, which is also the ID that 0.10.0 would give it.
func databasePod(name, address string) *donav1.EndpointHeartbeat {
	b := instance(name, "v1", "tcp")
	b.Address, b.FormerId, b.InstanceId = address, address, uint64(len(name)+len(address))
	return b
}

func TestAPrimaryKeepsItsRoleUnderANewID(t *testing.T) {
	w := newWorld(t)
	earlier := databasePod("10.0.0.1:5432", "10.0.0.1:5432")
	earlier.FormerId = ""
	w.register(earlier)
	w.end(earlier.EndpointId)
	w.register(databasePod("db-1", "10.0.0.2:5432"))
	elsewhere := databasePod("db-2", "10.0.0.1:5432")
	elsewhere.Region = "us"
	w.register(elsewhere)
	w.expectPrimaries("=")
	w.register(databasePod("db-0", "10.0.0.1:5432"))
	w.expectPrimaries("=db-0")
}

func TestAReplacedPodWaitsForItsOwnLease(t *testing.T) {
	w := newWorld(t)
	lost, next := databasePod("db-0", "10.0.0.1:5432"), databasePod("db-0", "10.0.0.22:5432")
	w.register(lost)
	expectRefusal(t, w.tryRegister(next, &statev1.Lease{}), refusal.Precondition, "in use by a running endpoint")
	must(t, w.tryRegister(next, &statev1.Lease{Detached: true}))
	w.expectPrimaries("=db-0")
	lost.Reconnected = true
	expectRefusal(t, w.tryRegister(lost, &statev1.Lease{}), refusal.Invalid, "in use by a running endpoint")
}

func TestAReplicaWithACopiedIDDoesNotBecomeThePrimary(t *testing.T) {
	w := newWorld(t)
	w.register(instance("a", "v1", "tcp"))
	copied := replica("a")
	copied.Address = "10.9.9.9:5432"
	expectRefusal(t, w.tryRegister(copied, &statev1.Lease{Detached: true}), refusal.Invalid, "a replica requires its own ID")
	w.update(func(tx store.Tx) error { return w.plane.Ended(tx, w.lease("a"), session.Expired) })
	expectRefusal(t, w.tryRegister(copied, nil), refusal.Invalid, "a replica requires its own ID")

	// A promoted replica keeps its flag, and may move.
	w.register(replica("b"))
	must(t, w.switchTo("b", ""))
	w.update(func(tx store.Tx) error { return w.plane.Ended(tx, w.lease("b"), session.Expired) })
	copied.EndpointId = "b"
	must(t, w.tryRegister(copied, nil))
	w.expectPrimaries("=b")
}
