package api_test

import (
	"crypto/ed25519"
	"reflect"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/attest"
)

// countPending adds to the counts that a host has not chained yet.
func countPending(e *edge, chain, host string, count func(*audit.Counts)) {
	e.t.Helper()
	fatal(e.t, e.store.Update(ctx(e.t), store.Hard, func(tx store.Tx) error {
		p, err := audit.New("example.org").Pending(tx, chain, host)
		if err != nil {
			return err
		}
		count(p.Counts())
		return p.Save(tx)
	}))
}

func TestAttestationIndex(t *testing.T) {
	e := newEdge(t)
	client := donav1.NewRegionsClient(e.conn)
	_, err := client.SetRegion(ctx(t), &donav1.SetRegionRequest{Name: "eu-west", Boundary: new("eu"), Networks: []string{"10.1.0.0/16"}, Force: true})
	fatal(t, err)
	for _, service := range []string{"gone", "rates"} {
		_, err = e.client.SetServicePolicy(ctx(t), &donav1.SetServicePolicyRequest{Service: service, CrossBoundary: new(true)})
		fatal(t, err)
	}
	_, err = e.client.DeleteService(ctx(t), &donav1.DeleteServiceRequest{Service: "gone"})
	fatal(t, err)
	countPending(e, "rates", "host:stopped", func(c *audit.Counts) { c.Gap(audit.GapClient, 1) })

	to := time.Now().Add(time.Hour).Unix()
	reply, err := client.GetAttestationIndex(ctx(t), &donav1.AttestationIndexRequest{FromUnix: 1, ToUnix: to, Nonce: "n-1", WithTotals: true})
	fatal(t, err)
	key, err := attest.ParseKey(reply.SignerPublicKeyPem)
	fatal(t, err)
	if !ed25519.Verify(key, reply.IndexJson, reply.Signature) {
		t.Error("the signature is invalid")
	}
	got, err := attestindex.Parse(reply.IndexJson)
	fatal(t, err)
	want := &attestindex.Index{
		Schema: attestindex.Schema, TrustDomain: "example.org", Nonce: "n-1", IssuedMS: got.IssuedMS, KeyID: attest.KeyID(key),
		Asked:   attestindex.Asked{FromUnix: 1, ToUnix: to},
		Regions: []attestindex.Region{{Name: "eu-west", Boundary: "eu", Networks: []string{"10.1.0.0/16"}}}, Exceptions: []string{"rates"},
	}
	for _, chain := range []string{"@host", "gone", "rates"} {
		signed, err := e.client.GetAttestation(ctx(t), &donav1.AttestationRequest{Service: chain})
		fatal(t, err)
		r, err := attest.Parse(signed.ReportJson)
		fatal(t, err)
		want.Chains = append(want.Chains, attestindex.Chain{Name: chain, Seq: r.Head.Seq, Hash: r.Head.Hash, Deleted: chain == "gone"})
		// A verifier finds the earlier exceptions by undoing these entries.
		if chain == "@host" && !strings.Contains(string(signed.ReportJson), `{"granted":"false","service":"gone"}`) {
			t.Errorf("%s does not end the exception of a deleted service: %s", residency.KindException, signed.ReportJson)
		}
	}
	want.TracksCallers = true
	if !reflect.DeepEqual(got, want) {
		t.Errorf("index %+v\nwant  %+v", got, want)
	}

	for _, bad := range []*donav1.AttestationIndexRequest{{FromUnix: 2, ToUnix: 1}, {FromUnix: -1}, {Nonce: strings.Repeat("n", 1000)}} {
		if _, err := client.GetAttestationIndex(ctx(t), bad); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%.40v: %v", bad, err)
		}
	}
}
