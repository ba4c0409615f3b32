package api_test

import (
	"path"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/host/store"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// poolHost is one of the hosts on a store.
type poolHost struct {
	*site
	alarms alarm.Set
}

func newPoolHost(t *testing.T, st store.Store) *poolHost {
	h := &poolHost{}
	h.site = newSite(t, onStore(st), serving(func(o *api.Options) { o.Alarms = &h.alarms }))
	return h
}

func (h *poolHost) publish(cluster string) {
	h.t.Helper()
	_, err := controlplanev1.NewPoolAdminClient(h.conn).PublishConfig(ctx(h.t), &controlplanev1.PublishConfigRequest{Yaml: "cluster: {" + cluster + "}\n"})
	fatal(h.t, err)
}

func (h *poolHost) join(id string) (err error) {
	conn := h.login(id).overGRPC
	if strings.Contains(id, "/checker/") {
		_, err = controlplanev1.NewCheckerControlPlaneClient(conn).RegisterChecker(ctx(h.t), checkerNamed(path.Base(id)))
	} else {
		_, err = controlplanev1.NewWorkerControlPlaneClient(conn).RegisterWorker(ctx(h.t), workerNamed(path.Base(id)))
	}
	return err
}

func (h *poolHost) expectJoin(want codes.Code, ids ...string) {
	h.t.Helper()
	for _, id := range ids {
		if err := h.join(id); status.Code(err) != want {
			h.t.Errorf("%s: %v, want %s", id, err, want)
		}
	}
}

func TestNewPoolServesItsFirstMembersEnvironment(t *testing.T) {
	onBothStores(t, func(t *testing.T, st store.Store) {
		h := newPoolHost(t, st)
		h.publish("id: c1")
		// A renewal decides nothing, whether or not it succeeds.
		_, _ = donav1.NewIdentityClient(h.login("/stage/worker/w3").overGRPC).IssueSvid(ctx(t), &donav1.IssueSvidRequest{})
		h.expectJoin(codes.OK, "/prod/worker/gw-1")
		for _, host := range []*poolHost{h, newPoolHost(t, st)} {
			host.expectJoin(codes.PermissionDenied, "/stage/worker/w3", "/stage/worker/gw-1", "/stage/checker/c1")
			host.expectJoin(codes.OK, "/prod/worker/gw-2", "/prod/checker/c1")
			if got := host.alarms.List(); len(got) > 0 {
				t.Errorf("alarms: %v", got)
			}
		}
		if got := status.Convert(h.join("/stage/worker/w3")).Message(); !strings.Contains(got, "serves prod") || !strings.Contains(got, "cluster.environment") {
			t.Errorf("the error is %q", got)
		}

		h.publish("id: c1, environment: stage")
		h.expectJoin(codes.OK, "/stage/worker/w3")
		h.expectJoin(codes.PermissionDenied, "/prod/worker/gw-1")
		h.publish("id: c1")
		h.expectJoin(codes.PermissionDenied, "/prod/worker/gw-1")
		h.expectJoin(codes.OK, "/stage/worker/w3")
	})
}

func TestExistingPoolKeepsAndReportsItsEnvironments(t *testing.T) {
	st := memoryStore(t)
	h := newPoolHost(t, st)
	h.publish("id: c1")
	for _, id := range []string{"gw-1", "w3"} { // as an earlier release registered them
		_, err := h.pool.Register(ctx(t), workerNamed(id))
		fatal(t, err)
	}
	h.expectJoin(codes.OK, "/prod/worker/gw-1")
	h.expectJoin(codes.PermissionDenied, "/test/worker/gw-1", "/test/worker/new")
	h.expectJoin(codes.OK, "/stage/worker/w3", "/stage/worker/w4", "/stage/checker/c1", "/prod/worker/gw-2")
	h.expectJoin(codes.PermissionDenied, "/test/worker/w3")
	if got := h.alarms.List(); len(got) != 1 || !strings.Contains(got[0], "prod and stage") {
		t.Errorf("alarms: %v", got)
	}
	h.publish("id: c1, environment: prod")
	h.expectJoin(codes.PermissionDenied, "/stage/worker/w3")
	if got := h.alarms.List(); len(got) > 0 {
		t.Errorf("alarms with a configured environment: %v", got)
	}
}

func TestPoolEnvironmentSurvivesItsRecord(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	const key = "pool/environments"
	st := memoryStore(t)
	h := newPoolHost(t, st)
	h.publish("id: c1")
	h.expectJoin(codes.OK, "/prod/worker/gw-1")
	corrupt := func(tx store.Tx) error { return tx.Put(key, []byte{0xff}) }
	for _, damage := range []func(store.Tx) error{corrupt, func(tx store.Tx) error { return tx.Delete(key) }} {
		fatal(t, st.Update(ctx(t), store.Hard, damage))
		before := h.written()
		testwait.Until(t, "the repair", func() bool {
			h.expectJoin(codes.PermissionDenied, "/stage/worker/w3")
			return h.written() != before
		})
		newPoolHost(t, st).expectJoin(codes.PermissionDenied, "/stage/worker/w3")
	}
	fatal(t, st.Update(ctx(t), store.Hard, corrupt))
	restarted := newPoolHost(t, st)
	restarted.expectJoin(codes.FailedPrecondition, "/stage/worker/w3")
	restarted.publish("id: c1, environment: prod")
	restarted.expectJoin(codes.OK, "/prod/worker/gw-1")
}
