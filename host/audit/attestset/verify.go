package attestset

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/dodona-project/dodona/internal/attestindex"
	"github.com/dodona-project/dodona/internal/residency"
	"github.com/dodona-project/dodona/sdk/attest"
)

// Options are what a set is verified against.
type Options struct {
	Key      ed25519.PublicKey
	Nonce    *string        // nil accepts any
	Memory   *attest.Memory // has the checkpoints, and is only read; may be nil
	AllowGap bool           // between a checkpoint and the period, never within the period

	// Rows returns the receiver of a chain's rows, which gets each once, in any order, and also some
	// from outside the period. Different receivers are called concurrently.
	Rows func(chain string) residency.Rows
}

// A Chain is the result for one chain of the index.
type Chain struct {
	*attest.Result
	// MissingThrough is the last of the archived or expired entries that the host could not
	// include and that may be in the period, or 0.
	MissingThrough uint64
	FirstMS        int64 // the start of the first entry's period; 0 if there is none
	Continued      bool  // the reports were compared with a checkpoint
}

// maxWorkers limits memory: each worker holds a few reports.
const maxWorkers = 8

// Verify verifies the index, and that the directory has each of its chains for its whole period.
// The results are in the order of the index. An error is an [attest.Fault], or the file system's.
func (s *Set) Verify(ctx context.Context, o Options) ([]Chain, error) {
	if err := s.verifyIndex(o.Key, o.Nonce); err != nil {
		return nil, err
	}
	if err := s.checkListed(); err != nil {
		return nil, err
	}
	chains := make([]Chain, len(s.Index.Chains))
	seen := make([]*attest.Seen, len(chains))
	for i := 0; o.Memory != nil && i < len(chains); i++ {
		seen[i] = o.Memory.Seen(s.Index.TrustDomain, s.Index.Chains[i].Name)
	}
	return chains, Each(len(chains), min(runtime.GOMAXPROCS(0), maxWorkers), func(i int) (err error) {
		chains[i], err = s.verifyChain(ctx, s.Index.Chains[i], seen[i], o)
		return err
	})
}

// ValidWithoutCheckpoint reports whether err, from [Set.Verify], is about a chain that fails only
// against its checkpoint.
func (s *Set) ValidWithoutCheckpoint(ctx context.Context, o Options, err error) bool {
	fault, ok := errors.AsType[*attest.Fault](err)
	if !ok || o.Memory == nil || o.Memory.Seen(s.Index.TrustDomain, fault.Chain) == nil {
		return false
	}
	i := slices.IndexFunc(s.Index.Chains, func(c attestindex.Chain) bool { return c.Name == fault.Chain })
	if i < 0 || fault.Page != path.Join(ChainsDir, fault.Chain) { // a checkpoint is compared after the last report
		return false
	}
	o.Rows = func(string) residency.Rows { return discard{} }
	_, err = s.verifyChain(ctx, s.Index.Chains[i], nil, o)
	return err == nil
}

type discard struct{}

func (discard) Flow(residency.Flow)     {}
func (discard) Gap(residency.Gap)       {}
func (discard) Change(residency.Change) {}

// Each calls do for 0 to n-1, from several goroutines. It starts no call after an error, and
// returns that of the lowest number.
func Each(n, workers int, do func(i int) error) error {
	errs := make([]error, n)
	var next atomic.Int64
	var failed atomic.Bool
	var wg sync.WaitGroup
	for range workers {
		wg.Go(func() {
			for !failed.Load() {
				i := int(next.Add(1)) - 1
				if i >= n {
					return
				}
				errs[i] = do(i)
				if errs[i] != nil {
					failed.Store(true)
				}
			}
		})
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *Set) verifyChain(ctx context.Context, listed attestindex.Chain, seen *attest.Seen, o Options) (Chain, error) {
	folder := path.Join(ChainsDir, listed.Name)
	check := chainCheck{index: s.Index, listed: listed, rows: o.Rows(listed.Name)}
	result, err := attest.VerifyDir(os.DirFS(filepath.Join(s.dir, folder)), attest.Options{
		Key: o.Key, Service: &listed.Name, Nonce: &s.Index.Nonce, Seen: seen, AllowGap: o.AllowGap,
		OnReport: func(r *attest.Report) error {
			if err := ctx.Err(); err != nil {
				return err
			}
			return check.report(r)
		},
	})
	if missing, ok := errors.AsType[*fs.PathError](err); ok && errors.Is(err, fs.ErrNotExist) {
		err = &attest.Fault{Page: missing.Path, Chain: listed.Name, Cause: "the file is missing, but the signed index lists this chain"}
	}
	if fault, ok := errors.AsType[*attest.Fault](err); ok {
		fault.Page = path.Join(folder, fault.Page)
	} else if err != nil {
		err = fmt.Errorf("%s: %w", folder, err)
	}
	if err != nil {
		return Chain{}, err
	}
	return Chain{Result: result, MissingThrough: check.missingThrough, FirstMS: check.firstMS, Continued: reaches(result, seen)}, nil
}

func reaches(r *attest.Result, seen *attest.Seen) bool {
	if seen == nil {
		return false
	}
	return seen.Seq == r.Head.Seq || r.FirstSeq <= seen.Seq+1 && seen.Seq <= r.LastSeq
}

// chainCheck compares the verified reports of one chain with the index.
type chainCheck struct {
	index  *attestindex.Index
	listed attestindex.Chain
	rows   residency.Rows

	reports        int
	missingThrough uint64
	firstMS        int64
}

func (c *chainCheck) report(r *attest.Report) error {
	c.reports++
	if cause := c.mismatch(r); cause != "" {
		return &attest.Fault{Chain: r.Service, Cause: cause}
	}
	if c.reports == 1 {
		if err := c.begin(r); err != nil {
			return err
		}
	}
	var entry residency.Entry
	for i, line := range r.Entries {
		seq := r.FirstSeq + uint64(i)
		if seq > c.listed.Seq {
			break // it was written after the index, and so after the period
		}
		err := entry.Parse(seq, line)
		if err == nil {
			err = residency.Read(&entry, c.rows)
		}
		if err == nil && c.firstMS == 0 {
			c.firstMS = entry.Span().FromMS
		}
		if err != nil {
			return &attest.Fault{Chain: r.Service, Seq: seq, Cause: err.Error()}
		}
	}
	return nil
}

// mismatch returns why a report does not belong to the index, or "".
func (c *chainCheck) mismatch(r *attest.Report) string {
	want := Range(c.index.Asked, r.Service)
	if c.reports > 1 {
		want.FromUnix = 0 // it continues at an entry
	}
	switch hash := hashAt(r, c.listed.Seq); {
	case r.TrustDomain != c.index.TrustDomain:
		return fmt.Sprintf("the report is from %.80q, but the index from %.80q", r.TrustDomain, c.index.TrustDomain)
	case r.FromUnix != want.FromUnix || r.ToUnix != want.ToUnix:
		return fmt.Sprintf("the report is for another period than the index: it has from_unix %d and to_unix %d, expected %d and %d", r.FromUnix, r.ToUnix, want.FromUnix, want.ToUnix)
	case r.Head.Seq < c.listed.Seq:
		return fmt.Sprintf("the chain ends at entry %d, but at entry %d in the index: the report is older than the index, or the log was truncated", r.Head.Seq, c.listed.Seq)
	case hash != "" && hash != c.listed.Hash:
		return fmt.Sprintf("entry %d has the hash %s, but %.80s in the index: history was rewritten", c.listed.Seq, hash, c.listed.Hash)
	}
	return ""
}

// hashAt returns the hash of an entry, or "" if the report does not show it.
func hashAt(r *attest.Report, seq uint64) string {
	switch {
	case seq == r.Head.Seq:
		return r.Head.Hash
	case seq+1 == r.FirstSeq:
		return r.FirstPrev
	case seq < r.FirstSeq || seq > r.LastSeq:
		return ""
	}
	sum := sha256.Sum256(r.Entries[seq-r.FirstSeq])
	return hex.EncodeToString(sum[:])
}

// begin checks what precedes the first report.
func (c *chainCheck) begin(r *attest.Report) error {
	var unavailable uint64
	if r.Older != nil {
		unavailable = r.Older.LastSeq
	}
	if r.FromUnix == 0 && r.FirstSeq != unavailable+1 {
		return &attest.Fault{Chain: r.Service, Seq: unavailable + 1, Cause: "is missing: the index is for the whole chain, but the report starts later"}
	}
	// If the host skipped an entry that it had, the period begins after the unavailable ones.
	skipped := r.FirstSeq > unavailable+1
	if !skipped && unavailable > c.listed.BeforeSeq {
		c.missingThrough = unavailable
	}
	return nil
}
