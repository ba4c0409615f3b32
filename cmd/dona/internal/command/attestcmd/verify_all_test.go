package attestcmd

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/attestset"
	"github.com/dodona-project/dodona/host/residency/residencyreport"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/attest"
)

func TestSetIncludesDeletedServices(t *testing.T) {
	c := newShop(t)
	c.calls("nonce", leavesEU, 3) // named like a file of the set
	delete(c.services, "nonce")
	c.throttled.Store(3)
	dir := c.fetch("--max-entries", "1")
	r, page := c.report(dir, 5, "--boundary", "eu")
	if r.Totals.Crossing != 3 || !strings.Contains(page, "<dt>Deleted services</dt><dd>nonce</dd>") {
		t.Errorf("totals %+v, chains %+v", r.Totals, r.Chains)
	}
	c.verify(dir).expect(t, 5, "3 calls from front in eu-west to nonce in us-east: left without an exception")
	c.verify(dir, "--boundary", "eu").expect(t, 5, "dona: calls that left boundary eu without an exception: 3\n")
	for _, chain := range r.Chains {
		code := 0
		if chain.Name == "nonce" {
			code = 5
		}
		c.verify(filepath.Join(dir, "chains", chain.Name)).expect(t, code, "verified: entries 1 to")
	}
}

// replace answers a question with the set's nonce, and puts that in the place of one report.
func (c *cluster) replace(dir string, page int, q audit.Question) {
	nonce, err := attest.ReadNonce(os.DirFS(dir))
	c.check(err)
	q.Nonce = *nonce
	signed, err := c.attester.Attest(c.t.Context(), operator, q)
	c.check(err)
	report, signature := attest.PageName(page)
	c.writeFiles(filepath.Join(dir, "chains", q.Chain), map[string][]byte{report: signed.Report, signature: signed.Signature})
}

// replaceIndex puts a newer index with the same nonce into a set.
func (c *cluster) replaceIndex(dir string) {
	nonce, err := attest.ReadNonce(os.DirFS(dir))
	c.check(err)
	reply, err := c.GetAttestationIndex(c.t.Context(), &donav1.AttestationIndexRequest{Nonce: *nonce})
	c.check(err)
	c.writeFiles(dir, map[string][]byte{attestset.IndexFile: reply.IndexJson, attestset.SignatureFile: reply.Signature})
}

func (c *cluster) writeFiles(dir string, files map[string][]byte) {
	for name, data := range files {
		c.check(os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
}

func (c *cluster) edit(file, old, replacement string) {
	text, err := os.ReadFile(file)
	c.check(err)
	c.check(os.WriteFile(file, bytes.Replace(text, []byte(old), []byte(replacement), 1), 0o600))
}

func TestIncompleteSetFails(t *testing.T) {
	day := func(n int) int64 { return june.AddDate(0, 0, n-1).Unix() }
	pages, period := []string{"--max-entries", "2"}, []string{"--from", "2026-06-05"}
	for _, tc := range []struct {
		name   string
		flags  []string
		change func(c *cluster, dir, pay string)
		want   string
	}{
		{"missing chain", nil, func(c *cluster, _, pay string) { c.check(os.RemoveAll(pay)) }, "chains/pay/report.json: chain pay: the file is missing"},
		{"missing signature", nil, func(c *cluster, _, pay string) { c.check(os.Remove(pay + "/report.sig")) }, "chains/pay/report.sig"},
		{"missing last report", pages, func(c *cluster, _, pay string) { c.check(os.Remove(pay + "/report-2.json")) }, "entry 3 is missing"},
		{"missing index", nil, func(c *cluster, dir, _ string) { c.check(os.Remove(dir + "/index.json")) }, "index.json: the file is missing"},
		{"edited index", nil, func(c *cluster, dir, _ string) { c.edit(dir+"/index.json", `"eu"`, `"us"`) }, "the signature does not match the index"},
		{"path in the index", nil, func(c *cluster, dir, _ string) { c.edit(dir+"/index.json", `"pay"`, `"pay/.."`) }, "the name of a chain must be"},
		{"edited entry", nil, func(c *cluster, _, pay string) { c.edit(pay+"/report.json", "crossing", "inside") }, "differs from the signed content"},
		{"unlisted chain", nil, func(c *cluster, _, pay string) { c.check(os.Mkdir(pay+"2", 0o700)) }, "chains/pay2: the signed index does not list"},
		{"another service's reports", nil, func(c *cluster, dir, pay string) {
			c.check(os.RemoveAll(pay))
			c.check(os.CopyFS(pay, os.DirFS(dir+"/chains/orders")))
		}, `the report is for "orders", expected "pay"`},
		{"another request's reports", nil, func(c *cluster, _, pay string) {
			c.check(os.RemoveAll(pay))
			c.check(os.Rename(c.fetch()+"/chains/pay", pay))
		}, "belongs to a different request"},
		{"a report as the index", nil, func(c *cluster, dir, pay string) {
			c.check(os.Rename(pay+"/report.json", dir+"/index.json"))
			c.check(os.Rename(pay+"/report.sig", dir+"/index.sig"))
		}, `the schema is "dona-attestation-v1"`},
		{"later start", period, func(c *cluster, dir, _ string) { c.replace(dir, 1, audit.Question{Chain: "pay", FromUnix: day(21)}) }, "another period"},
		{"earlier end", period, func(c *cluster, dir, _ string) {
			c.replace(dir, 1, audit.Question{Chain: "pay", FromUnix: day(5), ToUnix: day(11)})
		}, "another period"},
		{"earlier end of a later report", []string{"--max-entries", "1"}, func(c *cluster, dir, pay string) {
			c.replace(dir, 2, audit.Question{Chain: "pay", FromSeq: 2, ToUnix: day(11)})
			c.check(os.Remove(pay + "/report-3.json"))
		}, "report-2.json: chain pay: the report is for another period"},
		{"rules only to the end of the period", []string{"--to", "2026-06-15"}, func(c *cluster, dir, _ string) {
			c.replace(dir, 1, audit.Question{Chain: "@host", FromUnix: 1, ToUnix: day(15)})
		}, "another period"},
		{"skipped entries", nil, func(c *cluster, dir, _ string) { c.replace(dir, 1, audit.Question{Chain: "pay", FromSeq: 4}) }, "entry 1 is missing"},
		{"skipped period", []string{"--to", "2026-06-15"}, func(c *cluster, dir, _ string) {
			c.replace(dir, 1, audit.Question{Chain: "pay", FromSeq: 4, ToUnix: day(15)})
		}, "another period"},
		{"older than the index", nil, func(c *cluster, dir, _ string) {
			c.calls("pay", leavesEU, 1)
			c.replaceIndex(dir)
		}, "the report is older than the index"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newShop(t)
			c.calls("pay", leavesEU, 18)
			dir := c.fetch(tc.flags...)
			if got := c.verify(dir); !strings.HasPrefix(got.stdout, "verified: all chains") {
				t.Fatalf("before the change: %+v", got)
			}
			tc.change(c, dir, filepath.Join(dir, "chains", "pay"))
			c.verify(dir, "--allow-gap", "--html", c.path("page.html")).expect(t, 5, tc.want)
			if _, err := os.Stat(c.path("page.html")); err == nil {
				t.Error("a page was written")
			}
		})
	}
}

func TestIndexIsNoReport(t *testing.T) {
	c := newShop(t)
	dir := c.fetch()
	c.check(os.Rename(filepath.Join(dir, attestset.IndexFile), dir+"/report.json"))
	c.check(os.Rename(filepath.Join(dir, attestset.SignatureFile), dir+"/report.sig"))
	c.verify(dir).expect(t, 5, "invalid report layout")
}

func TestSetUsage(t *testing.T) {
	c := newShop(t)
	dir := c.fetch()
	c.run("fetch", "--all", "pay", "--out", c.path("x")).expect(t, 2, "--all and SERVICE are mutually exclusive")
	c.run("fetch", "--all", "--from-seq", "2", "--out", c.path("x")).expect(t, 2, "--all and --from-seq")
	c.run("fetch", "--all", "--out", dir).expect(t, 2, "already exists")
	c.run("fetch", "--out", c.path("x")).expect(t, 2, "requires SERVICE, got 0")
	c.verify(dir+"/chains/pay", "--html", c.path("x.html")).expect(t, 2, "has only one chain; fetch them with dona attest fetch --all")
	c.verify(dir+"/chains/pay", "--boundary", "eu").expect(t, 2, "--boundary requires the records of every service")
	c.verify(dir, "--boundary", "").expect(t, 2, "--boundary is empty")
	c.verify(dir, "--boundary", "EU").expect(t, 5, `no boundary "EU" in this period (1 Jun 2026 00:00:00 to 20 Jun 2026 00:00:00 UTC); they show eu`)
	c.verify(dir, "--nonce", "other").expect(t, 5, "the index belongs to a different request")
	c.verify(dir, "--html", c.path("nowhere", "x.html")).expect(t, 1, "verified, but cannot write the page")
	c.verify(c.path("nowhere"), "--html", c.path("x.html")).expect(t, 3, "cannot read DIR")
	c.run("verify", dir, "--no-memory").expect(t, 2, "--key is required")
	c.run("verify", dir, "--no-memory", "--key", newCluster(t).path("attestation.pem")).expect(t, 5, "the declared signer is")
}

func TestSetKeepsCheckpoints(t *testing.T) {
	c := newShop(t)
	const noCheckpoint = "had no saved checkpoint"
	first := c.fetch()
	verify := func(dir string, flags ...string) outcome {
		return c.run(append([]string{"verify", dir, "--json", "--memory", c.path("memory.json")}, flags...)...)
	}
	verify(first, "--key", c.path("attestation.pem")).expect(t, 0, noCheckpoint)
	c.day(21)
	got := verify(c.fetch())
	got.expect(t, 0, `"verdict":"contained"`)
	if strings.Contains(got.stdout, noCheckpoint) {
		t.Errorf("the checkpoints were not used: %s", got.stdout)
	}
	verify(first).expect(t, 0, "These records were issued at 2026-06-20T00:00:00Z, and you have verified later ones from 2026-06-21T00:00:00Z")
}

func TestEntriesAfterTheIndexAreNotCounted(t *testing.T) {
	c := newShop(t)
	dir := c.fetch()
	c.calls("pay", insideEU, 7)
	c.setRegion("us-east", "eu")
	c.replace(dir, 1, audit.Question{Chain: "pay"})
	c.replace(dir, 1, audit.Question{Chain: "@host"})
	r, _ := c.report(dir, 0)
	if r.Totals.Bounded != 1000 || len(r.Changes) != 3 {
		t.Errorf("totals %+v, changes %+v", r.Totals, r.Changes)
	}
}

func TestUnavailableEntriesAreAGapOnlyInsideThePeriod(t *testing.T) {
	const day = 24 * time.Hour
	for _, remove := range []bool{false, true} {
		c := newShop(t)
		c.day(22)
		c.calls("pay", insideEU, 5)
		c.calls("orders", insideEU, 5)
		c.setException("rates", true)
		c.day(25)
		_, err := c.attester.Archive.Prune(t.Context(), operator, "", 10*day, false)
		c.check(err)
		r, _ := c.report(c.fetch("--max-entries", "1"), 0) // each report ends within a segment
		if r.Verdict != residencyreport.Contained || r.Totals.Bounded != 1010 {
			t.Fatalf("with an archive: %s", r.Conclusion)
		}
		r, _ = c.report(c.fetch("--from", "2026-06-15"), 0)
		if r.Verdict != residencyreport.Contained || r.Totals.Bounded != 10 {
			t.Fatalf("with an archive from before the period: %s", r.Conclusion)
		}
		if remove {
			_, err = c.attester.Archive.Prune(t.Context(), operator, "", 10*day, true)
		} else {
			err = os.RemoveAll(c.path("segments"))
		}
		c.check(err)
		for _, period := range [][]string{nil, {"--from", "2026-06-05"}, {"--from", "2026-06-05", "--to", "2026-06-12"}} {
			r, page := c.report(c.fetch(period...), 0)
			wantGap := period != nil || !remove // the default period begins after expired entries
			if r.MayHaveLeft != wantGap || strings.Contains(page, "Part of the log is unavailable") != wantGap {
				t.Errorf("deleted %t, period %v: %s", remove, period, r.Conclusion)
			}
		}
		c.day(27)
		c.calls("pay", insideEU, 2)
		r, _ = c.report(c.fetch("--from", "2026-06-26"), 0)
		if r.Verdict != residencyreport.Contained {
			t.Errorf("deleted %t, in a later period: %s %+v", remove, r.Conclusion, r.Gaps)
		}
	}
}
