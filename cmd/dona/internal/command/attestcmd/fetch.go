package attestcmd

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/host/residency/attestset"
	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/text/units"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/attest"
)

func fetchCommand(a *cliapp.App) *cobra.Command {
	var dir, from, to string
	var all, full bool
	request := &donav1.AttestationRequest{}
	cmd := &cobra.Command{
		Use:   "fetch SERVICE --out DIR",
		Short: "Write signed reports of a service's audit log to a directory",
		Example: `  dona attest fetch checkout --out june --from 2026-06-01T00:00:00Z --to 2026-06-30T23:59:59Z
  dona attest verify june --key attestation.pem
  dona attest fetch --all --out audit --from 2026-06-01T00:00:00Z
  dona attest fetch --all --full --out day --from 2026-06-10T00:00:00Z --to 2026-06-10T23:59:59Z`,
		Long: `SERVICE can also be @host, @pool or @totals. A long range is split into several reports.
Requests carry a random nonce to prevent replay. This command checks only that each report
matches the request. To verify the reports, run dona attest verify with a key obtained
independently of the host.

With --all instead of SERVICE, the command fetches a signed list of every chain, including
those of deleted services, their daily totals, and single entries only for partial days.
dona attest verify then reports whether calls left their boundaries. If such a fetch is
interrupted, repeat the command to resume it.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if !all {
				return cliapp.Args("SERVICE"+cliapp.Unchecked)(cmd, args)
			}
			if len(args) > 0 {
				return cliapp.Usagef("--all and SERVICE are mutually exclusive")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if !all {
				request.Service = args[0]
				if err := attestset.CheckChain(request.Service); err != nil {
					return cliapp.Usagef("SERVICE %v; %s and %s are also accepted, as is %s", err, attest.HostChain, attest.PoolChain, attest.TotalsChain)
				}
			}
			if dir == "" {
				return cliapp.Usagef("--out is required: specify a new output directory")
			}
			if _, err := os.Lstat(dir); err == nil {
				return cliapp.Usagef("--out %s already exists; move it or choose another directory", limits.Quote(dir))
			}
			if request.FromUnix, err = parseTime("--from", from); err != nil {
				return err
			}
			if request.ToUnix, err = parseTime("--to", to); err != nil {
				return err
			}
			if from != "" && request.FromSeq != 0 {
				return cliapp.Usagef("--from and --from-seq are mutually exclusive")
			}
			if all && request.FromSeq != 0 {
				return cliapp.Usagef("--all and --from-seq are mutually exclusive: each chain has its own sequence numbers; use --from")
			}
			if full && !all {
				return cliapp.Usagef("--full requires --all: the reports of one SERVICE always have every entry")
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				if all {
					return fetchAll(a, c, dir, attestset.Request{
						Asked: attestindex.Asked{FromUnix: request.FromUnix, ToUnix: request.ToUnix},
						Full:  full, Evidence: request.IncludeEvidence, MaxEntries: request.MaxEntries,
					})
				}
				return fetchAttestation(a, c, request, dir)
			})
		},
	}
	fl := cmd.Flags()
	fl.BoolVar(&all, "all", false, "fetch the daily totals of every chain and a signed list of the chains, instead of SERVICE")
	fl.BoolVar(&full, "full", false, "with --all, also fetch every entry of the period, so that verify checks the totals against them")
	fl.StringVar(&dir, "out", "", "output directory; must not exist")
	fl.StringVar(&from, "from", "", "start time, as 2026-06-01T00:00:00Z or Unix seconds")
	fl.StringVar(&to, "to", "", "end time, in the same format as --from")
	fl.BoolVar(&request.IncludeEvidence, "evidence", false, "also write the evidence behind rollout verdicts to DIR/evidence; with --all, implies --full")
	fl.Uint64Var(&request.FromSeq, "from-seq", 0, "sequence number of the first entry")
	fl.Uint32Var(&request.MaxEntries, "max-entries", 0, "maximum entries per report (default: the host's limit)")
	return cmd
}

// parseTime converts a time to Unix seconds. An empty string is 0.
func parseTime(flag, text string) (int64, error) {
	if text == "" {
		return 0, nil
	}
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && n > 0 {
		return n, nil
	}
	at, err := units.Time(text, time.UTC)
	if err != nil || at.Unix() <= 0 {
		return 0, cliapp.Usagef("%s must be a time such as 2026-06-01T00:00:00Z or Unix seconds, got %s", flag, limits.Quote(text))
	}
	return at.Unix(), nil
}

func writeError(err error) error {
	return cliapp.Failf("OUTPUT", "cannot write the reports: %v", err)
}

// fetchFailure converts an error of package attestset.
func fetchFailure(err error) error {
	if failed, ok := errors.AsType[*attestset.WriteError](err); ok {
		return writeError(failed.Err)
	}
	if _, invalid := errors.AsType[*attest.Fault](err); invalid {
		return unverified(err)
	}
	return err
}

func fetchAttestation(a *cliapp.App, c *cliapp.Conn, request *donav1.AttestationRequest, dir string) error {
	tmp, err := os.MkdirTemp(filepath.Dir(filepath.Clean(dir)), "."+filepath.Base(filepath.Clean(dir))+".*") // 0700
	if err != nil {
		return writeError(err)
	}
	defer func() { _ = os.RemoveAll(tmp) }() // a no-op after the rename
	request.Nonce = rand.Text()
	got, err := attestset.FetchChain(c.Ctx, hostSource{c}, tmp, request)
	if err != nil {
		return fetchFailure(err)
	}
	if err := os.Rename(tmp, dir); err != nil {
		return writeError(err)
	}
	got.Dir = dir
	what := "no entries"
	if got.Entries > 0 {
		what = fmt.Sprintf("entries %d to %d", got.FirstSeq, got.LastSeq)
	}
	lines := []string{fmt.Sprintf("wrote %s: %s of %s (reports: %d), not verified yet", dir, what, got.Service, got.Reports)}
	lines = append(lines, warnings(got, "")...)
	return a.PrintResult(got, append(lines, fmt.Sprintf("next: dona attest verify %s --key PEM", dir))...)
}

func warnings(r attestset.FetchedChain, prefix string) (lines []string) {
	if r.Omitted != "" {
		lines = append(lines, "warning: "+prefix+render.Clean(r.Omitted))
	}
	if r.MissingEvidence > 0 {
		lines = append(lines, fmt.Sprintf("warning: %sthe host did not return %d of the evidence items", prefix, r.MissingEvidence))
	}
	return lines
}
