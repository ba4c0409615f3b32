//go:build faults

package singlehost

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/testing/e2e/ledger"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// On a full disk, changes and attestations fail with the reason "audit", while
// decisions, streams and registrations continue. The host recovers without a restart
// once there is space.
func TestFullDisk(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	disk := systest.Mount(t, filepath.Dir(h.DataDir), "40m")
	h.Serve()
	tr := workload.StartTraffic(t, h, workload.Load{Endpoints: 3, Watchers: 2})
	tr.Watchers.AwaitEndpoints(t, 6)
	tr.StartDeciding(h)
	client := donav1.NewControlPlaneClient(h.Dial())
	set := func(i int) error {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		_, err := client.SetFlag(ctx, &donav1.SetFlagRequest{Rule: numberedFlag(i)})
		return err
	}
	systest.Must(t, set(1))
	disk.Fill()
	// The store's file still has some free pages.
	var rejected error
	for i := 2; rejected == nil && i < 20_000; i++ {
		rejected = set(i % 50)
	}
	wantAuditError := func(what string, err error) {
		t.Helper()
		for _, d := range status.Convert(err).Details() {
			if i, ok := d.(*errdetails.ErrorInfo); ok && i.Reason == "audit" && status.Code(err) == codes.Unavailable {
				return
			}
		}
		t.Errorf("%s on a full disk: %v", what, err)
	}
	wantAuditError("SetFlag", rejected)
	_, err := client.GetAttestation(t.Context(), &donav1.AttestationRequest{Service: "web"})
	wantAuditError("GetAttestation", err)
	tr.Decisions.Await(t, 100)
	disk.Free()
	// An attestation always writes, unlike setting a flag to its current value.
	systest.Until(t, "the host to attest again", func() bool {
		_, err := client.GetAttestation(t.Context(), &donav1.AttestationRequest{Service: "web"})
		return err == nil
	})
	if err := set(60); err != nil { // a new flag
		t.Errorf("a flag once there is space: %v", err)
	}
	tr.Stop()
	h.Kill()
	tr.Verify(ledger.Verify(t, h))
}
