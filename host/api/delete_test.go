package api_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/delivery"
	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/attest"
)

// keyLog remembers every key that is written, so that a test can find leftovers.
type keyLog struct {
	store.Store
	keys sync.Map
}

type keyLogTx struct {
	store.Tx
	keys *sync.Map
}

func (k *keyLog) Update(ctx context.Context, d store.Durability, fn func(store.Tx) error) error {
	return k.Store.Update(ctx, d, func(tx store.Tx) error { return fn(keyLogTx{tx, &k.keys}) })
}

func (tx keyLogTx) Put(key string, value []byte) error {
	tx.keys.Store(key, true)
	return tx.Tx.Put(key, value)
}

// leftOfWeb lists the records of the service web outside its audit log. Replay fences
// belong to reporters and expire by themselves.
func (k *keyLog) leftOfWeb(t *testing.T) (left []string) {
	var keys []string
	for key := range k.keys.Range {
		if key := key.(string); strings.HasPrefix(key, "ingress/") || strings.Contains(key+"/", "/web/") && !strings.HasPrefix(key, "audit") && !strings.HasPrefix(key, "fence/") {
			keys = append(keys, key)
		}
	}
	fatal(t, k.View(ctx(t), func(tx store.ReadTx) error {
		records, err := tx.GetMany(keys...)
		left = nil
		for i, r := range records {
			if r.Exists() {
				left = append(left, keys[i])
			}
		}
		return err
	}))
	return left
}

func TestDelete(t *testing.T) {
	t.Parallel()
	onBothStores(t, func(t *testing.T, st store.Store) { testDelete(t, &keyLog{Store: st}) })
}

func testDelete(t *testing.T, st *keyLog) {
	s := newSite(t, onStore(st))
	u := s.login("/admin/ann")
	call := func(want codes.Code, method, body, text string) {
		t.Helper()
		reply, err := u.json(controlPlane+method, body)
		if refused(t, method+body, err, want, ""); !strings.Contains(fmt.Sprint(reply, err), text) {
			t.Fatalf("%s %s: %s, %v, want %q", method, body, reply, err, text)
		}
	}
	const web, release = `{"service":"web"}`, `{"service":"web","artifact_id":"web:1","variant":"v2"}`
	build := `{"service":"web","version":"1","digest":"sha256:` + strings.Repeat("a", 64) + `"}`
	s.createServices("web", "web2")
	call(codes.OK, "RegisterArtifact", build, "")
	call(codes.OK, "CreateRelease", release, "web/1")
	call(codes.FailedPrecondition, "DeleteArtifact", `{"artifact_id":"web:1"}`, "web/1")
	call(codes.OK, "DeleteRelease", `{"release_id":"web/1"}`, "")
	call(codes.NotFound, "DeleteRelease", `{"release_id":"web/1"}`, "")
	call(codes.OK, "DeleteArtifact", `{"artifact_id":"web:1"}`, "")
	call(codes.NotFound, "CreateRelease", release, "")
	call(codes.OK, "RegisterArtifact", build, "")
	call(codes.OK, "CreateRelease", release, "web/2")

	workload := s.login("/svc/web").overGRPC
	beats := registering(t, workload, "web", "a")
	now := time.Now().UnixMilli()
	_, err := donav1.NewControlPlaneClient(workload).ReportStats(ctx(t), &donav1.StatsBatch{ReporterId: "r", Sequence: 1,
		Calls:     []*donav1.CallOutcome{{Service: "web", Variant: "v1", EndpointId: "a", UnixMs: now}},
		Exposures: []*donav1.Exposure{{Service: "web", Flag: "f", Variant: "v1", Reason: donav1.Reason_REASON_SPLIT, UnixMs: now}},
	})
	fatal(t, err)
	call(codes.OK, "SetIngress", `{"service":"web","host":"shop.example"}`, "")
	call(codes.OK, "SetSharedService", `{"service":"web","consumers":["*"]}`, "")
	call(codes.OK, "SetServicePolicy", `{"service":"web","probe":"http"}`, "")
	call(codes.OK, "StartDeployment", `{"release_id":"web/2","strategy":2}`, "WAITING")
	call(codes.FailedPrecondition, "DeleteRelease", `{"release_id":"web/2"}`, "deployment")
	call(codes.OK, "StartDeployment", `{"release_id":"web/2","strategy":2,"ready_timeout_seconds":1}`, "")
	testwait.Until(t, "the deployment times out", func() bool {
		return !slices.ContainsFunc(s.status("web").Deployments, func(d *donav1.Deployment) bool { return d.State != donav1.Deployment_STATE_FAILED })
	})
	fatal(t, s.start(start(nil)))
	call(codes.OK, "ControlRollout", `{"service":"web","action":"ACTION_ABORT","reason":"for the history"}`, "ABORTED")
	fatal(t, s.start(start(nil)))
	call(codes.FailedPrecondition, "DeleteService", web, "endpoints")
	_, err = beats.CloseAndRecv()
	fatal(t, err)
	call(codes.FailedPrecondition, "DeleteService", web, "dona share clear web")
	call(codes.OK, "SetSharedService", `{"service":"web","delete":true}`, "")
	call(codes.FailedPrecondition, "DeleteService", web, "rollout")
	call(codes.OK, "ControlRollout", `{"service":"web","action":"ACTION_ABORT","reason":"done"}`, "ABORTED")

	// More releases than one transaction deletes, created past the API's rate limit.
	ledger := audit.New(domain)
	direct := delivery.New(delivery.Options{Store: st, Audit: ledger, Plane: service.New(st, ledger, "h1")})
	for range 510 {
		_, err := direct.CreateRelease(ctx(t), "test", &donav1.CreateReleaseRequest{Service: "web", ArtifactId: "web:1", Variant: "v2"})
		fatal(t, err)
	}
	call(codes.OK, "RegisterArtifact", strings.Replace(build, `"1"`, `"2"`, 1), "")
	call(codes.OK, "CreateRelease", strings.Replace(release, "web:1", "web:2", 1), "")
	call(codes.FailedPrecondition, "DeleteArtifact", `{"artifact_id":"web:2"}`, "web/513")

	watch := s.watch(&donav1.WatchConfigRequest{Service: "web"})
	next(t, watch, func(c *donav1.ConfigSnapshot) bool { return len(c.Flags) == 1 })
	call(codes.OK, "DeleteService", web, "")
	next(t, watch, func(c *donav1.ConfigSnapshot) bool { return len(c.Flags)+len(c.Weights) == 0 })
	call(codes.NotFound, "DeleteService", web, "")
	call(codes.NotFound, "GetStatus", web, "")
	call(codes.OK, "ListServices", "{}", `["web2"]`)
	if left := st.leftOfWeb(t); !slices.Equal(left, []string{"svc/web/head"}) {
		t.Errorf("left behind: %v", left)
	}
	if kinds := s.kinds("web"); !strings.Contains(kinds, "release.delete artifact.delete") || !strings.HasSuffix(kinds, "service.delete service.delete") {
		t.Errorf("audited: %s", kinds)
	}
	report, err := s.client.GetAttestation(ctx(t), &donav1.AttestationRequest{Service: "web"})
	fatal(t, err)
	key, err := attest.ParseKey(report.SignerPublicKeyPem)
	fatal(t, err)
	if got, err := attest.Verify([]attest.Page{{Report: report.ReportJson, Signature: report.Signature}}, attest.Options{Key: key}); err != nil || got.FirstSeq != 1 || got.LastSeq < 513 {
		t.Errorf("history: %+v, %v", got, err)
	}

	call(codes.OK, "SetIngress", `{"service":"web2","host":"shop.example"}`, "")
	registering(t, workload, "web", "b")
	next(t, watch, endpoints(1))
	call(codes.OK, "ListReleases", web, "{}")
	if check, err := s.admin.CheckStore(ctx(t), &donav1.CheckStoreRequest{}); err != nil || len(check.Problems) > 0 || check.Services != 2 {
		t.Errorf("store check: %v, %v", check, err)
	}
}
