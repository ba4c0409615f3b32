//go:build compat

package compat

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/attest"
)

// storeRegions defines a boundary and an exception, and makes two rounds of calls inside the boundary.
// The first is in the attestation set all-chains, and in a daily total.
// The host has counted the second, and chains it later. The returned function checks them.
func (d *deployment) storeRegions() (check func()) {
	r := newRegional(d)
	r.setRegions()
	d.dona("policy set rates --cross-boundary")
	d.dona("policy set quotes --cross-boundary")
	d.dona("policy set quotes --cross-boundary=false") // for the history of the rules
	r.serve(released, "v1")
	d.awaitEndpoints("pay", 2)
	proxy := r.startCaller(proxyOf(released), inside, "edge-cache")
	r.expectRound(proxy, "v1-"+inside)
	r.awaitLogged(callsPerRound)
	d.dona("attest fetch --all --out all-chains")
	r.verifySet("all-chains", callsPerRound)
	r.expectRound(proxy, "v1-"+inside)
	r.awaitCounted(2 * callsPerRound)
	proxy.Stop(patience)
	before := d.regionRecords()
	total := d.dailyTotal()

	return func() {
		d.expectRecords(d.regionRecords(), before)
		d.expectRecords(d.dailyTotal(), total)
		d.awaitEndpoints("pay", 2)
		r.checkCalls(released)
	}
}

func (d *deployment) regionRecords() map[string]proto.Message {
	return map[string]proto.Message{
		"regions":            &donav1.ListRegionsReply{Regions: query(d, &donav1.ListRegionsReply{}, "region list").GetRegions()},
		"boundary exception": query(d, &donav1.StatusReply{}, "status rates").GetPolicy(),
	}
}

// dailyTotal returns the first total of the calls to pay, as its line in the chain @totals.
func (d *deployment) dailyTotal() map[string]proto.Message {
	t := d.t
	t.Helper()
	dir := t.TempDir() + "/totals"
	d.dona("attest fetch @totals --out", dir)
	pages, _, err := attest.ReadPages(os.DirFS(dir))
	must(t, err)
	report, err := attest.Parse(pages[0].Report)
	must(t, err)
	for _, line := range report.Entries {
		var entry struct {
			Kind   string
			Detail struct{ Chain string }
		}
		must(t, json.Unmarshal(line, &entry))
		if entry.Kind == "total.flows" && entry.Detail.Chain == "pay" {
			return map[string]proto.Message{"daily total": wrapperspb.String(string(line))}
		}
	}
	t.Fatalf("@totals has no total of pay: %s", report.Entries)
	return nil
}

// awaitMissingProxy waits until the proxy of blog, which was connected when the data was saved, is
// missing. Only the record of its account has its machine.
func (d *deployment) awaitMissingProxy() {
	systest.Within(d.t, patience, func() error {
		callers := query(d, &donav1.ListMissingCallersReply{}, "caller list --service blog").GetCallers()
		for _, c := range callers {
			if c.GetCaller() == "blog" && c.GetRegion() == outside && c.GetMachine() != "" {
				return nil
			}
		}
		return fmt.Errorf("the missing callers of blog are %v", callers)
	})
}

// continueRegions checks the saved data of storeRegions with new endpoints.
func (d *deployment) continueRegions() {
	d.awaitNoEndpoint("pay")
	// The callers that were connected when the data was saved have been stopped since. The changelog says to forget them.
	systest.UntilWithin(d.t, patience, "the saved callers to be missing", func() bool {
		return len(query(d, &donav1.ListMissingCallersReply{}, "caller list").GetCallers()) > 0
	})
	d.dona("caller forget --all")
	r := newRegional(d)
	r.serve(current, "v1")
	d.awaitEndpoints("pay", 2)
	r.checkCalls(current)
}

// checkCalls checks that both stored rounds are in the audit log, and that a third stays inside the boundary.
func (r *regional) checkCalls(proxy version) {
	r.verifySet("all-chains", callsPerRound)
	r.awaitLogged(2 * callsPerRound)
	r.expectRound(r.startCaller(proxyOf(proxy), inside, "new-cache"), "v1-"+inside)
	r.awaitLogged(3 * callsPerRound)
	r.dona("attest fetch --all --out summed-chains")
	r.verifySet("summed-chains", 3*callsPerRound)
	r.dona("attest fetch --all --evidence --out later-chains") // every entry, so the verifier sums them again
	if r.verifySet("later-chains", 3*callsPerRound).CheckedTotals == 0 {
		r.t.Error("the verifier has checked no daily total")
	}
}

// verifySet has the current CLI verify an attestation set, in which n calls have stayed inside the boundary.
func (r *regional) verifySet(dir string, n int) boundaryPage {
	r.t.Helper()
	page := r.verifyBoundary(dir, "host/data/attestation.pem")
	if page.Totals.Bounded != n {
		r.t.Errorf("%s has %d calls, want %d: %s", dir, page.Totals.Bounded, n, page.Conclusion)
	}
	chain := dir + "/chains/pay"
	_, err := os.Stat(r.Path(chain))
	if errors.Is(err, fs.ErrNotExist) { // the set has only its daily totals
		chain = dir + "/chains/@totals"
	}
	r.verifyWithOpenSSL(chain)
	return page
}

// boundaryPage is the output of dona attest verify for a set.
type boundaryPage struct {
	Conclusion    string
	MayHaveLeft   bool `json:"may_have_left"`
	CheckedTotals int  `json:"checked_totals"`
	Totals        struct{ Recorded, Bounded, Crossing, Exception, Transition int }
	Gaps          []struct {
		residency.Gap
		Open bool
	}
}

func (p boundaryPage) hasGap(reason residency.Reason) bool {
	for _, g := range p.Gaps {
		if g.Reason == reason {
			return true
		}
	}
	return false
}

// verifyBoundary has the current CLI verify a set in which no call has left. The verifier cannot rule
// that out for the time of a host that did not keep track of every caller, or for the time that a
// restore has lost, and must then exit with 11.
func (d *deployment) verifyBoundary(dir, key string) (page boundaryPage) {
	t := d.t
	t.Helper()
	out, err := d.Run(current.program("dona"), "attest", "verify", dir, "--key", key, "--no-memory", "--boundary", "swiss", "--json")
	if json.Unmarshal(out, &page) != nil || page.Conclusion == "" {
		t.Fatalf("the verification of %s has no conclusion: %v", dir, err)
	}
	exit, failed := errors.AsType[*exec.ExitError](err)
	inconclusive := failed && exit.ExitCode() == 11
	excused := page.hasGap(residency.EarlierRelease) || d.restored && page.hasGap(residency.Restored)
	if failed != inconclusive || inconclusive != excused {
		t.Errorf("the verification of %s must fail only for the time of an earlier release or a restore, got %v:\n%s", dir, err, out)
	}
	if left := page.Totals.Crossing + page.Totals.Exception + page.Totals.Transition; left > 0 {
		t.Errorf("%s has %d calls that left: %s", dir, left, page.Conclusion)
	}
	for _, g := range page.Gaps {
		if g.Open && g.Risk.MayLeave() {
			t.Errorf("%s has a gap that would spoil every later period: %+v", dir, g)
		}
	}
	return page
}

// verifyWithOpenSSL checks a report with the commands in the manual.
func (d *deployment) verifyWithOpenSSL(dir string) {
	t := d.t
	t.Helper()
	systest.Tool(t, "openssl")
	script := `cp -R "$1" "$2"; cp host/data/attestation.pem "$2/public.pem"; cd "$2"` + "\n"
	script += "test -e report.json || gunzip -k report.json.gz\n"
	script += commandsUnder(t, []string{current.page(t, "docs/services/audit.md")}, "Verify with openssl")
	out, err := d.Run("sh", "-euc", script, "sh", dir, t.TempDir()+"/report")
	must(t, err)
	if !strings.Contains(string(out), "Signature Verified") {
		t.Fatalf("openssl printed %q", out)
	}
}

// awaitLogged waits until the audit log has n calls to pay, all of them inside the boundary.
func (r *regional) awaitLogged(n uint64) {
	r.t.Helper()
	systest.Within(r.t, patience, func() error {
		var logged uint64
		for _, f := range r.flows() {
			if f.Result != residency.Inside {
				r.t.Fatalf("the audit log has the flow %+v", f)
			}
			logged += f.Count
		}
		if logged != n {
			return fmt.Errorf("the audit log has %d calls, want %d", logged, n)
		}
		return nil
	})
}

// awaitCounted waits until the host has counted n calls to pay. Unlike a fetch, it does not chain them.
func (r *regional) awaitCounted(n uint64) {
	r.t.Helper()
	client := donav1.NewRegionsClient(r.connect("host/admin/operator", r.address))
	systest.Within(r.t, patience, func() error {
		recent, err := client.ListRecentFlows(r.t.Context(), &donav1.ListRecentFlowsRequest{})
		var counted uint64
		for _, f := range recent.GetFlows() {
			if f.GetService() == "pay" {
				counted += f.GetCount()
			}
		}
		if err == nil && counted != n {
			err = fmt.Errorf("the host has counted %d calls, want %d", counted, n)
		}
		return err
	})
}
