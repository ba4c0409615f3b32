package attestcmd

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/host/residency/attestset"
	"github.com/dodona-project/dodona/host/residency/residencyreport"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/sdk/attest"
)

// residencyFlags apply only to a directory from dona attest fetch --all.
type residencyFlags struct{ html, boundary string }

func (f *residencyFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.html, "html", "", "write the data residency report to this HTML file; requires a DIR from fetch --all")
	cmd.Flags().StringVar(&f.boundary, "boundary", "", "conclude about this boundary only, and exit with 11 if calls may have left it unseen; requires a DIR from fetch --all")
}

func (f *residencyFlags) check(cmd *cobra.Command, dir string) error {
	for _, name := range []string{"html", "boundary"} {
		flag := cmd.Flags().Lookup(name)
		if !flag.Changed {
			continue
		}
		if flag.Value.String() == "" { // an unset variable in a script must not turn the check off
			return cliapp.Usagef("--%s is empty", name)
		}
		if _, err := attest.ReadPage(os.DirFS(dir), 1); err == nil {
			return cliapp.Usagef("--%s requires the records of every service, but %s has only one chain; fetch them with dona attest fetch --all --out DIR", name, limits.Quote(dir))
		}
	}
	return nil
}

func verifyAll(ctx context.Context, a *cliapp.App, dir, keyFile string, o attestset.Options, flags residencyFlags) error {
	set, err := attestset.Open(dir)
	if err != nil {
		return verifyFailure(dir, err)
	}
	var saved ed25519.PublicKey
	if o.Memory != nil {
		saved = o.Memory.Key(set.Index.TrustDomain) // the unverified index only selects the key
	}
	if o.Key, err = chooseKey(keyFile, saved); err != nil {
		return err
	}
	var r *residencyreport.Report
	if err := a.Busy("verifying "+dir, func() (err error) {
		r, err = residencyreport.Build(ctx, set, o, flags.boundary)
		if set.ValidWithoutCheckpoint(ctx, o, err) {
			return validAlone(err)
		}
		return err
	}); err != nil {
		return verifyFailure(dir, err)
	}
	if err := remember(o.Memory, o.Key, r.Results...); err != nil {
		return err
	}
	lines := summaryLines(a.Style(), r)
	if flags.html != "" {
		if err := writePage(r, flags.html); err != nil {
			return cliapp.Failf("OUTPUT", "verified, but cannot write the page: %v", err)
		}
		lines = append(lines, "", "wrote "+render.Clean(flags.html))
	}
	if err := a.PrintResult(r, lines...); err != nil {
		return err
	}
	return exitFor(r)
}

// exitFor returns an error if calls left without an exception, or may have left the requested
// boundary. With --json, the result has the verdict, so no error object follows it.
func exitFor(r *residencyreport.Report) error {
	switch {
	case r.Verdict == residencyreport.Crossed:
		subject := "a boundary"
		if r.Boundary != "" {
			subject = "boundary " + r.Boundary
		}
		return &cliapp.Error{Exit: cliapp.ExitUnverified, Kind: cliapp.KindReported,
			Message: fmt.Sprintf("calls that left %s without an exception: %d", subject, r.Totals.Crossing)}
	case r.Boundary != "" && r.MayHaveLeft:
		return &cliapp.Error{Exit: cliapp.ExitInconclusive, Kind: cliapp.KindReported,
			Message: fmt.Sprintf("calls may have left boundary %s unseen%s", r.Boundary, adviceFor(r))}
	}
	return nil
}

// adviceFor says how to get a period without the gaps in which calls may have left.
func adviceFor(r *residencyreport.Report) string {
	var endMS int64
	for _, g := range r.Gaps {
		if !g.Risk.MayLeave() {
			continue
		}
		if g.Open && g.Reason == residency.Disconnected {
			return "; for the callers that are still missing, see dona caller list"
		}
		if g.Open && g.Reason == residency.NoAccount {
			return "; upgrade the proxies and SDKs that do not confirm their totals"
		}
		if g.Open && g.Reason == residency.Exposed {
			return "; " + g.Subject() + " can still be reached without mTLS, so make it listen only on loopback"
		}
		endMS = max(endMS, g.ToMS)
	}
	if endMS == 0 || endMS >= r.ToMS {
		return ""
	}
	after := time.UnixMilli(endMS).Add(time.Second).UTC()
	return "; to report on the time after those gaps, fetch with --from " + after.Format(time.RFC3339)
}

func writePage(r *residencyreport.Report, file string) error {
	page, err := r.HTML()
	if err != nil {
		return err
	}
	return os.WriteFile(file, page, 0o600)
}

// summaryRows limits each list of the text output.
const summaryRows = 10

func summaryLines(s render.Style, r *residencyreport.Report) []string {
	var entries uint64
	for _, chain := range r.Chains {
		entries += chain.Entries
	}
	paint := s.Warn
	switch r.Verdict {
	case residencyreport.Crossed:
		paint = s.Bad
	case residencyreport.Contained, residencyreport.NothingLeft:
		paint = s.Good
	default:
	}
	lines := []string{
		fmt.Sprintf("%s: all chains of %s (chains: %d, entries: %d)", s.Good("verified"), render.Clean(r.TrustDomain), len(r.Chains), entries),
		fmt.Sprintf("period: %s to %s", residencyreport.Time(r.FromMS), residencyreport.Time(r.ToMS)),
	}
	if r.CheckedTotals > 0 {
		lines = append(lines, fmt.Sprintf("daily totals that match their minutes: %d", r.CheckedTotals))
	}
	for _, note := range r.Notes {
		lines = append(lines, s.Warn("note: ")+note)
	}
	lines = append(lines, "", paint(render.Clean(r.Conclusion)))
	section := func(title string, rows []string) {
		if len(rows) == 0 {
			return
		}
		if more := len(rows) - summaryRows; more > 0 {
			rows = append(rows[:summaryRows], fmt.Sprintf("and %d more", more))
		}
		lines = append(lines, "", s.Bold(title))
		for _, row := range rows {
			lines = append(lines, "  "+render.Clean(row))
		}
	}
	section("calls that left or are unproven", r.Findings())
	section("gaps", r.GapSummaries())
	return append(lines, "", "Traffic outside Dodona is not covered. --html and --json list what cannot be proved.")
}
