package host_test

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/host/residency/attestset"
	"github.com/dodona-project/dodona/host/residency/residencyreport"
	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/attest"
)

type attestations struct {
	control donav1.ControlPlaneClient
	regions donav1.RegionsClient
}

func (a attestations) GetAttestationIndex(ctx context.Context, req *donav1.AttestationIndexRequest) (*donav1.AttestationIndexReply, error) {
	return a.regions.GetAttestationIndex(ctx, req)
}

func (a attestations) GetAttestation(ctx context.Context, req *donav1.AttestationRequest) (*donav1.AttestationReply, error) {
	return a.control.GetAttestation(ctx, req)
}

// report fetches and verifies every entry of a period, and concludes about the boundary eu.
func (r *running) report(a attestations, asked attestindex.Asked) *residencyreport.Report {
	t := r.t
	dir := filepath.Join(t.TempDir(), "set")
	_, err := attestset.Fetch(t.Context(), a, dir, attestset.Request{Asked: asked, Full: true})
	check(t, err)
	set, err := attestset.Open(dir)
	check(t, err)
	public, err := os.ReadFile(filepath.Join(r.dir, "attestation.pem"))
	check(t, err)
	key, err := attest.ParseKey(public)
	check(t, err)
	report, err := residencyreport.Build(t.Context(), set, attestset.Options{Key: key}, "eu")
	check(t, err)
	return report
}

// nextSecond waits for a second to begin, and returns it.
func nextSecond() int64 {
	next := time.Now().Truncate(time.Second).Add(time.Second)
	time.Sleep(time.Until(next))
	return next.Unix()
}

func TestReportNamesExposedApplications(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	r := start(t, map[string]string{"heartbeat": "1m"})
	r.waitReady()
	conn := r.dial()
	a := attestations{donav1.NewControlPlaneClient(conn), donav1.NewRegionsClient(conn)}
	for _, region := range []*donav1.SetRegionRequest{
		{Name: "eu-west", Boundary: new("eu"), Networks: []string{"127.1.0.0/16"}},
		{Name: "us-east", Networks: []string{"127.3.0.0/16"}},
	} {
		_, err := a.regions.SetRegion(t.Context(), region)
		check(t, err)
	}
	register := func(service, region, ip string) (leave func()) {
		stream, err := a.control.RegisterEndpoint(t.Context())
		check(t, err)
		check(t, stream.Send(&donav1.EndpointHeartbeat{
			Service: service, EndpointId: "a", Variant: "v1", Region: region, Address: ip + ":7000", Mtls: true, ExposedAddress: "0.0.0.0:5432",
		}))
		_, err = stream.Header()
		check(t, err)
		return func() {
			_, err := stream.CloseAndRecv()
			check(t, err)
		}
	}
	exposed := func(report *residencyreport.Report) (names []string) {
		for _, g := range report.Gaps {
			if g.Reason == residency.Exposed {
				names = append(names, g.Subject())
			}
		}
		return slices.Compact(names)
	}
	const inside, outside = "orders in eu-west at 127.1.0.5:5432", "ledger in us-east at 127.3.0.5:5432"
	expect := func(when string, asked attestindex.Asked, mayHaveLeft bool, want ...string) *residencyreport.Report {
		t.Helper()
		report := r.report(a, asked)
		if got := exposed(report); !slices.Equal(got, want) || report.MayHaveLeft != mayHaveLeft {
			t.Fatalf("%s: got %q and may_have_left %t: %s", when, got, report.MayHaveLeft, report.Conclusion)
		}
		return report
	}

	register("orders", "eu-west", "127.1.0.5")
	early := attestindex.Asked{FromUnix: nextSecond()}
	expect("inside the boundary, registered before the period", early, false, inside)
	early.ToUnix = nextSecond() - 1
	leave := register("ledger", "us-east", "127.3.0.5")
	during := attestindex.Asked{FromUnix: nextSecond()}
	report := expect("outside the boundary", during, true, outside, inside)
	page, err := report.HTML()
	check(t, err)
	encoded, err := json.Marshal(report)
	check(t, err)
	text := strings.Join(report.GapSummaries(), "\n")
	t.Log(report.Conclusion, "\n", text)
	for _, form := range [][2]string{
		{report.Conclusion, outside}, {text, outside}, {text, inside}, {string(page), outside}, {string(page), inside},
		{string(encoded), `"reason":"exposed","caller":"ledger","caller_region":"us-east","instance":"127.3.0.5:5432","risk":"crossing","open":true`},
	} {
		if !strings.Contains(form[0], form[1]) {
			t.Errorf("%q is not in %s", form[1], form[0])
		}
	}

	during.ToUnix = nextSecond() - 1
	leave()
	expect("just after it has left", during, true, outside, inside)
	testwait.Until(t, "the audit entry", func() bool {
		reply, err := a.control.GetAttestation(t.Context(), &donav1.AttestationRequest{Service: attest.HostChain, Nonce: "n"})
		return err == nil && strings.Contains(string(reply.ReportJson), "127.3.0.5:5432")
	})
	expect("from the audit log", during, true, outside, inside)
	expect("before it registered", early, false, inside)
	expect("after it left", attestindex.Asked{FromUnix: nextSecond()}, false, inside)
}
