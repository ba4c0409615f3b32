// Package attestcmd implements dona attest, which fetches, verifies and prunes the audit log.
// Package cli adds it to the command tree.
package attestcmd

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/host/residency/attestset"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/text/textfile"
	"github.com/dodona-project/dodona/sdk/attest"
)

// Command returns dona attest.
func Command(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("attest", "Fetch signed audit reports and verify them offline",
		fetchCommand(a), verifyCommand(a), segmentsCommand(a), pruneCommand(a))
	cmd.Example = `  dona attest fetch checkout --out reports
  dona attest verify reports --key attestation.pem`
	return cmd
}

func verifyCommand(a *cliapp.App) *cobra.Command {
	var keyFile, nonce string
	var memory memoryFlags
	var allowGap bool
	var flags residencyFlags
	cmd := &cobra.Command{
		Use:   "verify DIR --key PEM",
		Short: "Verify fetched reports offline",
		Example: `  dona attest verify june --key attestation.pem
  dona attest verify audit --key attestation.pem --boundary eu --html residency.html`,
		Long: `The checks are, in order: the signature against a pinned key, the format, entry counts,
sequence numbers, hash links, entry hashes, the chain head, continuity with the saved
checkpoint, and that no call was allowed into a region that its rule forbids. Files in
DIR/evidence must match the hashes in the entries. The output lists what cannot be proved.

The public key is attestation.pem, which the host writes to its data directory at first
startup. The key is saved, so you need --key only once per trust domain. The latest
verified entry of each chain is saved as its checkpoint. An earlier report, or one that
skips a period, verifies with a note.

For a directory from dona attest fetch --all, the command also checks that every chain in
the signed list is there for the whole period, and reports whether calls left their
boundaries. --html writes that data residency report as one page for an auditor. After
fetch --all --full, the command also checks the daily totals against their minutes.

The command exits with 5 if verification fails, or if a call left its boundary without an
exception. With --boundary, it exits with 11 if calls may have left unseen.`,
		Args: cliapp.Args("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := flags.check(cmd, args[0]); err != nil {
				return err
			}
			savedNonce, err := attest.ReadNonce(os.DirFS(args[0]))
			if err != nil {
				return verifyFailure(args[0], err)
			}
			o := attest.Options{Nonce: savedNonce, AllowGap: allowGap}
			if cmd.Flags().Changed("nonce") {
				o.Nonce = &nonce
			}
			m, err := memory.open()
			if err != nil {
				return err
			}
			if attestset.Is(args[0]) {
				return verifyAll(cmd.Context(), a, args[0], keyFile, attestset.Options{Nonce: o.Nonce, Memory: m}, flags)
			}
			return verifyChain(a, args[0], o, keyFile, m)
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&keyFile, "key", "", "PEM file with the signer's public key (default: the key saved for the trust domain)")
	fl.StringVar(&nonce, "nonce", "", "expected nonce (default: the one that fetch wrote to DIR)")
	fl.BoolVar(&allowGap, "allow-gap", false, "accept reports from --from-seq that follow no saved checkpoint")
	memory.add(cmd)
	flags.add(cmd)
	return cmd
}

// memoryFlags select the file of saved checkpoints and keys.
type memoryFlags struct {
	file string
	none bool
}

func (f *memoryFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.file, "memory", "", "file of saved checkpoints and keys (default: attest.json in the user's configuration directory)")
	cmd.Flags().BoolVar(&f.none, "no-memory", false, "do not read or update saved checkpoints and keys")
}

// open returns nil with --no-memory.
func (f *memoryFlags) open() (*attest.Memory, error) {
	if f.none {
		if f.file != "" {
			return nil, cliapp.Usagef("--memory and --no-memory are mutually exclusive")
		}
		return nil, nil
	}
	file := f.file
	if file == "" {
		dir, err := os.UserConfigDir()
		if err != nil {
			return nil, cliapp.Configf("cannot locate the checkpoint file: %v; use --memory FILE or --no-memory", err)
		}
		file = filepath.Join(dir, "dona", "attest.json")
	}
	m, err := attest.OpenMemory(file)
	if err != nil {
		return nil, cliapp.Configf("--memory: %v", err)
	}
	return m, nil
}

// verifyFailure distinguishes invalid reports from a directory that cannot be read.
func verifyFailure(dir string, err error) error {
	if _, invalid := errors.AsType[*attest.Fault](err); invalid {
		return unverified(err)
	}
	return cliapp.Configf("cannot read DIR %s: %v; create it with dona attest fetch", limits.Quote(dir), err)
}

func verifyChain(a *cliapp.App, dir string, o attest.Options, keyFile string, m *attest.Memory) error {
	var calls callCounts
	o.OnReport = calls.addReport
	r, err := verifyDir(dir, o, keyFile, m)
	if err != nil {
		return err
	}
	counts := calls.byResult()
	lines := slices.Insert(a.Style().Attestation(r), 1, callLines(a.Style(), counts)...)
	if err := a.PrintResult(verifiedJSON(r, counts), lines...); err != nil {
		return err
	}
	return exitForCalls(counts)
}

// verifyDir verifies with the key in keyFile or the saved one, and saves the key and the
// checkpoint in m.
func verifyDir(dir string, o attest.Options, keyFile string, m *attest.Memory) (*attest.Result, error) {
	first, err := attest.ReadPage(os.DirFS(dir), 1)
	if err != nil {
		return nil, verifyFailure(dir, err)
	}
	// The unverified report only selects the saved key and checkpoint to verify against.
	r, err := attest.Parse(first.Report)
	if m != nil && err == nil {
		o.Key, o.Seen = m.Key(r.TrustDomain), m.Seen(r.TrustDomain, r.Service)
	}
	if o.Key, err = chooseKey(keyFile, o.Key); err != nil {
		return nil, err
	}
	result, err := attest.VerifyDir(os.DirFS(dir), o)
	if err != nil {
		return nil, verifyFailure(dir, withCheckpointHint(dir, o, err))
	}
	return result, remember(m, o.Key, result)
}

// chooseKey prefers the key in keyFile to the saved one, which may be nil.
func chooseKey(keyFile string, saved ed25519.PublicKey) (ed25519.PublicKey, error) {
	if keyFile != "" {
		return readKey(keyFile)
	}
	if saved == nil {
		return nil, cliapp.Usagef("--key is required: no key is saved for this trust domain; get the signer's PEM public key from a trusted source, not from the report directory")
	}
	return saved, nil
}

// remember saves the key and the checkpoints, unless m is nil.
func remember(m *attest.Memory, key ed25519.PublicKey, results ...*attest.Result) error {
	if m == nil {
		return nil
	}
	if err := m.RememberAll(results, key); err != nil {
		return cliapp.Failf("OUTPUT", "verified, but cannot save the checkpoint: %v; use --memory with another file, or --no-memory", err)
	}
	return nil
}

// withCheckpointHint adds advice if the reports fail only against the saved checkpoint. A new
// host with the same names, such as a --dev host in another directory, looks like a rewritten
// history.
func withCheckpointHint(dir string, o attest.Options, err error) error {
	if o.Seen == nil {
		return err
	}
	o.Seen, o.OnReport = nil, nil
	if _, alone := attest.VerifyDir(os.DirFS(dir), o); alone != nil {
		return err
	}
	return validAlone(err)
}

func validAlone(err error) error {
	return fmt.Errorf("%w; the reports are valid on their own: if the store was restored, it has lost entries that you verified, "+
		"so keep the checkpoint file and your earlier reports as evidence, and tell your auditor; "+
		"to verify the new history, or another cluster with the same names, use a separate checkpoint file with --memory FILE", err)
}

func readKey(file string) (ed25519.PublicKey, error) {
	text, err := textfile.ReadPEM(file)
	if err != nil {
		return nil, cliapp.Configf("--key: %v", err)
	}
	key, err := attest.ParseKey(text)
	if err != nil {
		return nil, cliapp.Configf("--key %s %v", limits.Quote(file), err)
	}
	return key, nil
}

// verifiedJSON returns the JSON output of dona attest verify.
func verifiedJSON(r *attest.Result, calls map[residency.Result]uint64) any {
	type decisions struct {
		Decision       string `json:"decision"`
		Region         string `json:"region"`
		AllowedRegions string `json:"allowed_regions"`
		RuleID         string `json:"rule_id"`
		Count          uint64 `json:"count"`
	}
	list := []decisions{}
	for _, d := range r.Decisions {
		list = append(list, decisions(d))
	}
	return struct {
		Verified    bool          `json:"verified"`
		TrustDomain string        `json:"trust_domain"`
		Service     string        `json:"service"`
		IssuedMS    int64         `json:"issued_ms"`
		KeyID       string        `json:"key_id"`
		Reports     int           `json:"reports"`
		FirstSeq    uint64        `json:"first_seq"`
		LastSeq     uint64        `json:"last_seq"`
		Entries     uint64        `json:"entries"`
		Gaps        uint64        `json:"gaps"`
		Head        attest.Head   `json:"head"`
		Older       *attest.Older `json:"older,omitempty"`
		Decisions   []decisions   `json:"decisions"`
		Checked     []string      `json:"checked"`
		NotProvable []string      `json:"not_provable"`

		Evidence        uint64 `json:"evidence,omitempty"`
		MissingEvidence uint64 `json:"missing_evidence,omitempty"`

		Calls map[residency.Result]uint64 `json:"calls"`
	}{true, r.TrustDomain, r.Service, r.IssuedMS, r.KeyID, r.Pages, r.FirstSeq, r.LastSeq, r.Entries, r.Gaps, r.Head, r.Older, list, r.Checked, r.NotProvable, r.Evidence, r.MissingEvidence, calls}
}

func segmentsCommand(a *cliapp.App) *cobra.Command {
	var domain string
	cmd := &cobra.Command{
		Use:   "verify-segments DIR",
		Short: "Verify archived audit segments offline",
		Long: `Verify the archived audit entries in DIR/<chain>/<first>-<last>.ndjson[.gz]. Each segment must
contain the range in its name, and the hash chain must be unbroken within and between
segments. Segments are not signed. To authenticate them, compare the last hash shown
with the "older" field of a signed report; the oldest entry in the store links to it.

If verification fails, the command reports the first invalid entry and exits with 5.`,
		Args: cliapp.Args("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if info, err := os.Stat(args[0]); err != nil || !info.IsDir() {
				return cliapp.Configf("DIR %s is not a readable directory", limits.Quote(args[0]))
			}
			chains, err := attest.VerifySegments(os.DirFS(args[0]), domain)
			if err != nil {
				var f *attest.Fault
				if errors.As(err, &f) {
					return unverified(err)
				}
				return cliapp.Configf("cannot read DIR %s: %v", limits.Quote(args[0]), err)
			}
			return a.PrintResult(map[string]any{"verified": true, "chains": segmentsJSON(chains)}, a.Style().Segments(chains)...)
		},
	}
	cmd.Flags().StringVar(&domain, "trust-domain", "", "the host's trust domain; required to verify that entry 1 starts the chain")
	return cmd
}

func segmentsJSON(chains []attest.Segments) (out []map[string]any) {
	for _, c := range chains {
		out = append(out, map[string]any{"chain": c.Chain, "files": c.Files, "first_seq": c.FirstSeq, "last_seq": c.LastSeq, "last_hash": c.LastHash, "begins_chain": c.Genesis})
	}
	return out
}

// unverified returns the error of a failed verification.
func unverified(err error) error {
	f := &cliapp.Error{Exit: cliapp.ExitUnverified, Kind: "UNVERIFIED", Message: "not verified: " + err.Error()}
	var fault *attest.Fault
	if errors.As(err, &fault) {
		f.Seq, f.Cause = fault.Seq, fault.Cause
	}
	return f
}
