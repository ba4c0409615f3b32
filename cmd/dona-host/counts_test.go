package main

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/attest"
)

// Enough clients for group commit report, and retry, while hosts are killed.
func TestAttestedCountsSurviveKills(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Run("embedded", func(t *testing.T) { countAcrossKills(t, newProcess(t)) })
	t.Run("two hosts on Redis", func(t *testing.T) { countAcrossKills(t, newPair(t).hosts[:]...) })
}

func countAcrossKills(t *testing.T, hosts ...*process) {
	const reporters, decisions = 300, 7
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	var reporting sync.WaitGroup
	defer reporting.Wait()
	defer cancel()
	var clients []donav1.ControlPlaneClient
	for _, h := range hosts {
		h.args = append(h.args, "--audit-summary-interval", "1s")
		h.start()
		clients = append(clients, donav1.NewControlPlaneClient(h.dial()))
	}
	until(t, "the service", func() bool {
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
					pause(ctx, time.Duration(100+i)*time.Millisecond)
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
		until(t, "more reports", func() bool { return acknowledged.Load() > before+3*reporters })
		hosts[round%len(hosts)].kill()
		hosts[round%len(hosts)].start()
	}
	stop.Store(true)
	reporting.Wait()
	hosts[0].kill() // with counts pending
	if len(hosts) == 1 {
		hosts[0].start()
	}

	var reply *donav1.AttestationReply
	until(t, "an attestation", func() bool {
		reply, _ = clients[len(clients)-1].GetAttestation(ctx, &donav1.AttestationRequest{Service: "web"})
		return reply != nil
	})
	key, err := attest.ParseKey(reply.SignerPublicKeyPem)
	if err != nil {
		t.Fatal(err)
	}
	r, err := attest.Verify([]attest.Page{{Report: reply.ReportJson, Signature: reply.Signature}}, attest.Options{Key: key})
	if want := decisions * acknowledged.Load(); err != nil || r.Gaps != 0 || len(r.Decisions) != 1 || r.Decisions[0].Count != want {
		t.Errorf("%d decisions were acknowledged; attested: %+v, %v", want, r, err)
	}
}
