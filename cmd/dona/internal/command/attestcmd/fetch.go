package attestcmd

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/host/audit/attestset"
	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/internal/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/attest"
	"github.com/dodona-project/dodona/sdk/shared/units"
)

func fetchCommand(a *cliapp.App) *cobra.Command {
	var dir, from, to string
	var all bool
	request := &donav1.AttestationRequest{}
	cmd := &cobra.Command{
		Use:   "fetch SERVICE --out DIR",
		Short: "Write signed reports of a service's audit log to a directory",
		Example: `  dona attest fetch checkout --out june --from 2026-06-01T00:00:00Z --to 2026-06-30T23:59:59Z
  dona attest verify june --key attestation.pem
  dona attest fetch --all --out audit --from 2026-06-01T00:00:00Z`,
		Long: `SERVICE can also be the @host or @pool chain. A long range is split into several reports.
Requests carry a random nonce to prevent replay. This command checks only that each report
matches the request. To verify the reports, run dona attest verify with a key obtained
independently of the host.

With --all instead of SERVICE, the command fetches every chain, including those of deleted
services, and a signed list of them. dona attest verify then reports whether calls left
their boundaries.`,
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
					return cliapp.Usagef("SERVICE %v; %s and %s are also accepted", err, attest.HostChain, attest.PoolChain)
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
			request.Nonce = rand.Text()
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				if all {
					return fetchAll(a, c, request, dir)
				}
				return fetchAttestation(a, c, request, dir)
			})
		},
	}
	fl := cmd.Flags()
	fl.BoolVar(&all, "all", false, "fetch every chain and a signed list of them, instead of SERVICE")
	fl.StringVar(&dir, "out", "", "output directory; must not exist")
	fl.StringVar(&from, "from", "", "start time, as 2026-06-01T00:00:00Z or Unix seconds")
	fl.StringVar(&to, "to", "", "end time, in the same format as --from")
	fl.BoolVar(&request.IncludeEvidence, "evidence", false, "also write the evidence behind rollout verdicts to DIR/evidence")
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

// fetchResult is the JSON output of dona attest fetch.
type fetchResult struct {
	Dir      string `json:"dir"`
	Service  string `json:"service"`
	Reports  int    `json:"reports"`
	Entries  int    `json:"entries"`
	FirstSeq uint64 `json:"first_seq"`
	LastSeq  uint64 `json:"last_seq"`
	Nonce    string `json:"nonce"`
	KeyID    string `json:"key_id"`

	Omitted         string `json:"omitted,omitempty"`
	MissingEvidence int    `json:"missing_evidence,omitempty"`
}

func writeError(err error) error {
	return cliapp.Failf("OUTPUT", "cannot write the reports: %v", err)
}

// createDir lets fill write a temporary directory, then renames it to dir.
func createDir(dir string, fill func(tmp string) error) error {
	tmp, err := os.MkdirTemp(filepath.Dir(filepath.Clean(dir)), "."+filepath.Base(filepath.Clean(dir))+".*") // 0700
	if err != nil {
		return writeError(err)
	}
	defer func() { _ = os.RemoveAll(tmp) }() // a no-op after the rename
	if err := fill(tmp); err != nil {
		return err
	}
	if err := os.Rename(tmp, dir); err != nil {
		return writeError(err)
	}
	return nil
}

func fetchAttestation(a *cliapp.App, c *cliapp.Conn, request *donav1.AttestationRequest, dir string) error {
	var got fetchResult
	if err := createDir(dir, func(tmp string) (err error) {
		got, err = fetchChain(c, request, tmp)
		return err
	}); err != nil {
		return err
	}
	got.Dir = dir
	what := "no entries"
	if got.Entries > 0 {
		what = fmt.Sprintf("entries %d to %d", got.FirstSeq, got.LastSeq)
	}
	lines := []string{fmt.Sprintf("wrote %s: %s of %s (reports: %d), not verified yet", dir, what, got.Service, got.Reports)}
	lines = append(lines, got.warnings("")...)
	return a.PrintResult(got, append(lines, fmt.Sprintf("next: dona attest verify %s --key PEM", dir))...)
}

func (r fetchResult) warnings(prefix string) (lines []string) {
	if r.Omitted != "" {
		lines = append(lines, "warning: "+prefix+render.Clean(r.Omitted))
	}
	if r.MissingEvidence > 0 {
		lines = append(lines, fmt.Sprintf("warning: %sthe host did not return %d of the evidence items", prefix, r.MissingEvidence))
	}
	return lines
}

// fetchChain writes the reports of one chain to dir, one at a time. It modifies the request.
func fetchChain(c *cliapp.Conn, request *donav1.AttestationRequest, dir string) (fetchResult, error) {
	got := fetchResult{Service: request.Service, Nonce: request.Nonce}
	for {
		reply, err := fetchReport(c, request)
		if err != nil {
			return got, err
		}
		got.Reports++
		r, err := parseReport(reply, request)
		if err != nil {
			return got, err
		}
		report, signature := attest.PageName(got.Reports)
		files := map[string][]byte{report: reply.GetReportJson(), signature: reply.GetSignature()}
		if r.NextSeq == 0 {
			files[signerFile], files[attest.NonceFile] = reply.GetSignerPublicKeyPem(), []byte(request.Nonce+"\n")
		}
		if err := writeFiles(dir, files); err != nil {
			return got, err
		}
		if request.IncludeEvidence {
			missing, err := writeEvidence(filepath.Join(dir, attest.EvidenceDir), r, reply.GetEvidence())
			if err != nil {
				return got, writeError(err)
			}
			got.MissingEvidence += missing
		}
		got.Omitted = cmp.Or(got.Omitted, reply.GetOmitted())
		if got.FirstSeq == 0 {
			got.FirstSeq = r.FirstSeq
		}
		got.Entries, got.LastSeq, got.KeyID = got.Entries+len(r.Entries), max(got.LastSeq, r.LastSeq), r.KeyID
		if r.NextSeq == 0 {
			return got, nil
		}
		request.FromUnix, request.FromSeq = 0, r.NextSeq
	}
}

// fetchReport waits for the host's rate limit, which many short chains or reports reach.
func fetchReport(c *cliapp.Conn, request *donav1.AttestationRequest) (*donav1.AttestationReply, error) {
	deadline := time.Now().Add(c.Timeout)
	for {
		reply, err := cliapp.Call(c, "attestation of "+request.Service, c.Control.GetAttestation, request)
		if !cliapp.HasKind(err, "RESOURCE_EXHAUSTED") || time.Now().After(deadline) {
			return reply, err
		}
		if err := backoff.Sleep(c.Ctx, 200*time.Millisecond); err != nil {
			return nil, err
		}
	}
}

// signerFile has the key that the host claims. It is never used for verification.
const signerFile = "signer.pem"

func writeFiles(dir string, files map[string][]byte) error {
	for name, data := range files {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			return writeError(err)
		}
	}
	return nil
}

// writeEvidence saves the items that a report refers to and counts those that are absent.
func writeEvidence(dir string, r *attest.Report, items [][]byte) (missing int, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return 0, err
	}
	byName := map[string][]byte{}
	for _, data := range items {
		byName[attest.EvidenceName(data)] = data
	}
	for _, entry := range r.Entries {
		for _, ref := range attest.EvidenceOf(entry) {
			if data, found := byName[ref.SHA256]; !found {
				missing++
			} else if err := os.WriteFile(filepath.Join(dir, ref.SHA256), data, 0o600); err != nil {
				return 0, err
			}
		}
	}
	return missing, nil
}

// parseReport parses a report and checks that it matches the request.
func parseReport(reply *donav1.AttestationReply, request *donav1.AttestationRequest) (*attest.Report, error) {
	r, err := attest.Parse(reply.GetReportJson())
	if err != nil {
		return nil, unverified(err)
	}
	bad := func(format string, args ...any) (*attest.Report, error) {
		return nil, unverified(&attest.Fault{Chain: r.Service, Cause: fmt.Sprintf(format, args...)})
	}
	wrongStart := request.FromSeq != 0 && len(r.Entries) > 0 && r.FirstSeq != request.FromSeq
	switch {
	case r.Service != request.Service:
		return bad("the report is not for %s", request.Service)
	case r.Nonce != request.Nonce:
		return bad("the report's nonce does not match the request; it may be a replay")
	case wrongStart, r.NextSeq != 0 && r.NextSeq <= request.FromSeq:
		return bad("the report starts at entry %d and continues at %d, but entry %d was requested", r.FirstSeq, r.NextSeq, request.FromSeq)
	}
	return r, nil
}
