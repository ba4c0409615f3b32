package twohosts

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/attest"
)

// Enough clients for group commit report, and retry, while hosts are killed.
func TestAttestedCountsSurviveKills(t *testing.T) {
	systest.Long(t)
	t.Run("embedded", func(t *testing.T) {
		t.Parallel()
		countAcrossKills(t, systest.NewHost(t))
	})
	t.Run("two hosts on Redis", func(t *testing.T) {
		t.Parallel()
		countAcrossKills(t, newPair(t).hosts[:]...)
	})
}

func countAcrossKills(t *testing.T, hosts ...*systest.Host) {
	const reporters, decisions = 300, 7
	ctx, cancel := context.WithTimeout(t.Context(), 4*systest.Patience)
	var reporting sync.WaitGroup
	defer reporting.Wait()
	defer cancel()
	var clients []donav1.ControlPlaneClient
	for _, h := range hosts {
		h.Flags = append(h.Flags, "--audit-summary-interval", "1s")
		h.Serve()
		clients = append(clients, donav1.NewControlPlaneClient(h.Dial()))
	}
	systest.Until(t, "the service", func() bool {
		_, err := clients[0].SetFlag(ctx, &donav1.SetFlagRequest{Rule: &donav1.FlagRule{Service: "web", Flag: "f"}})
		return err == nil
	})
	var acknowledged atomic.Uint64
	var stop atomic.Bool
	for i := range reporters {
		reporting.Go(func() {
			for sequence := uint64(1); !stop.Load() && ctx.Err() == nil; sequence++ {
				b := &donav1.StatsBatch{ReporterId: fmt.Sprint("r", i), Sequence: sequence, Audits: []*donav1.AuditEvent{{
					Service: "web", UnixMs: time.Now().UnixMilli(), Decision: donav1.AuditEvent_DECISION_DENY, Count: decisions}}}
				for try := i; ctx.Err() == nil; try++ {
					_ = backoff.Sleep(ctx, time.Duration(100+i)*time.Millisecond)
					if _, err := clients[try%len(clients)].ReportStats(ctx, b); err == nil {
						acknowledged.Add(1)
						break
					}
				}
			}
		})
	}
	for round := range 3 {
		before := acknowledged.Load()
		systest.Until(t, "more reports", func() bool { return acknowledged.Load() > before+3*reporters })
		hosts[round%len(hosts)].Kill()
		hosts[round%len(hosts)].Serve()
	}
	stop.Store(true)
	reporting.Wait()
	hosts[0].Kill() // with counts pending
	if len(hosts) == 1 {
		hosts[0].Serve()
	}

	var reply *donav1.AttestationReply
	systest.Until(t, "an attestation", func() bool {
		reply, _ = clients[len(clients)-1].GetAttestation(ctx, &donav1.AttestationRequest{Service: "web"})
		return reply != nil
	})
	key, err := attest.ParseKey(reply.SignerPublicKeyPem)
	systest.Must(t, err)
	r, err := attest.Verify([]attest.Page{{Report: reply.ReportJson, Signature: reply.Signature}}, attest.Options{Key: key})
	if want := decisions * acknowledged.Load(); err != nil || r.Gaps != 0 || len(r.Decisions) != 1 || r.Decisions[0].Count != want {
		t.Errorf("%d decisions were acknowledged; attested: %+v, %v", want, r, err)
	}
}
