package host_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/host/store/redis/redistest"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/attest"
)

// Per-batch entries fill a small Redis. Two hosts with mTLS keep counting, free the
// space, copy each other's segments, and can both attest everything.
func TestArchiveOnASmallRedis(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	server, ca := redistest.Start(t, redistest.Safe...), svidtest.NewCA(t, domain)
	server.Do("CONFIG", "SET", "maxmemory", "16mb")
	own, keyFile := filepath.Join(t.TempDir(), "own"), filepath.Join(t.TempDir(), "attestation.key")
	ca.Source("/host/h1").Write(t, own)
	signer, err := audit.OpenSigner(keyFile, true)
	check(t, err)
	key, err := attest.ParseKey(signer.PublicPEM())
	check(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
	defer cancel()
	var hosts [2]*running
	var admins [2]*grpc.ClientConn
	for i := range hosts {
		dir := filepath.Join(t.TempDir(), "data")
		if i > 0 { // all hosts need the CA key
			keys, _ := filepath.Glob(filepath.Join(hosts[0].dir, "ca/*.pem"))
			check(t, os.MkdirAll(filepath.Join(dir, "ca"), 0o700))
			for _, name := range keys {
				text, err := os.ReadFile(name)
				check(t, err)
				check(t, os.WriteFile(filepath.Join(dir, "ca", filepath.Base(name)), text, 0o600))
			}
		}
		hosts[i] = start(t, map[string]string{"data-dir": dir, "dev": "false", "identity-dir": own, "trust-domain": domain, "attestation-key": keyFile,
			"store": "redis://" + server.Addr, "redis-cluster": "archive"})
		admins[i] = hosts[i].as(ca.Source("/admin/ann"))
	}
	eventually := func(what string, call func() error) {
		t.Helper()
		testwait.Until(t, what, func() bool {
			err := call()
			if status.Code(err) != codes.Unavailable {
				check(t, err)
			}
			return err == nil
		})
	}
	eventually("the policy", func() error {
		_, err := donav1.NewControlPlaneClient(admins[0]).SetServicePolicy(ctx, &donav1.SetServicePolicyRequest{Service: "web", AuditPerBatch: new(true)})
		return err
	})
	segments := func(r *running) int {
		names, _ := filepath.Glob(filepath.Join(r.dir, "segments/web/*.gz"))
		return len(names)
	}
	web := hosts[0].as(ca.Source("/svc/web"))
	const reports, decisions = 120, 200 // about 20 MB of entries
	for sequence := range uint64(reports) {
		b := &donav1.StatsBatch{ReporterId: "r", Sequence: sequence + 1}
		region := fmt.Sprintf("%0128d", 0)
		for i := range decisions {
			b.Audits = append(b.Audits, &donav1.AuditEvent{Service: "web", UnixMs: time.Now().UnixMilli(), Decision: donav1.AuditEvent_DECISION_ALLOW,
				EndpointId: fmt.Sprintf("%0128d", i), AllowedRegions: []string{region}, EndpointRegion: region, RuleId: region})
		}
		eventually("a report", func() error { _, err := donav1.NewControlPlaneClient(web).ReportStats(ctx, b); return err })
	}
	testwait.Until(t, "segments on both hosts", func() bool { return segments(hosts[0]) > 0 && segments(hosts[0]) == segments(hosts[1]) })
	for i, admin := range admins {
		var pages []attest.Page
		for request := (&donav1.AttestationRequest{Service: "web", FromSeq: 1}); request.FromSeq != 0; {
			var reply *donav1.AttestationReply
			testwait.Until(t, "an attestation", func() bool { // the last segment may still be on its way
				reply, err = donav1.NewControlPlaneClient(admin).GetAttestation(ctx, request)
				return err == nil
			})
			r, err := attest.Parse(reply.ReportJson)
			check(t, err)
			pages, request.FromSeq = append(pages, attest.Page{Report: reply.ReportJson, Signature: reply.Signature}), r.NextSeq
		}
		if r, err := attest.Verify(pages, attest.Options{Key: key}); err != nil || r.Gaps != 0 || len(r.Decisions) != 1 || r.Decisions[0].Count != reports*decisions {
			t.Errorf("host %d attests %+v, %v", i, r, err)
		}
	}

	admin := donav1.NewHostAdminClient(admins[1])
	for _, request := range []*donav1.ReadAuditFileRequest{{Chain: "..", Name: "1-2.ndjson"}, {Chain: "web", Name: "../../host.id"}} {
		if _, err := admin.ReadAuditFile(ctx, request); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%v: %v", request, err)
		}
	}
	if _, err := admin.PruneAudit(ctx, &donav1.PruneAuditRequest{Delete: true}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("prune without an age: %v", err)
	}
	eventually("prune", func() error {
		_, err := admin.PruneAudit(ctx, &donav1.PruneAuditRequest{OlderThanSeconds: new(uint32), Delete: true})
		return err
	})
	testwait.Until(t, "both hosts to delete their segments", func() bool { return segments(hosts[0])+segments(hosts[1]) == 0 })
}
