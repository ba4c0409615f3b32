package attestset

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/sdk/attest"
)

// Options are what a set is verified against.
type Options struct {
	Key    ed25519.PublicKey
	Nonce  *string        // nil accepts any
	Memory *attest.Memory // has the checkpoints, and is only read; may be nil

	// Rows returns the receiver of a chain's rows, which gets each once, in any order, and also some
	// from outside the period. Different receivers are called concurrently.
	Rows func(chain string) residency.Rows
}

// A Chain is the result for one chain of the index. Its entries are those in the set's files.
type Chain struct {
	*attest.Result
	// MissingThrough is the last of the archived or expired entries that the host could not
	// include and that may be in the period, or 0.
	MissingThrough uint64
	Expired        bool  // those were deleted on purpose, and not lost
	FirstMS        int64 // with MissingThrough, the time from which everything is known; 0 if there is none
	Continued      bool  // the chain or, failing that, its totals were compared with a checkpoint
	CheckedTotals  int   // that were compared with their minutes
}

// maxWorkers limits memory: each worker holds a few reports.
const maxWorkers = 8

// Verify verifies the index, and that the directory has each of its chains for its whole period.
// The results are in the order of the index, with @totals last. An error is an [attest.Fault], or
// the file system's.
func (s *Set) Verify(ctx context.Context, o Options) ([]Chain, error) {
	if err := s.verifyIndex(o.Key, o.Nonce); err != nil {
		return nil, err
	}
	p := newPlan(s.Index)
	if err := s.checkListed(p); err != nil {
		return nil, err
	}
	checks := make(map[*chainPlan]*chainCheck, len(p.chains))
	for _, c := range p.chains {
		checks[c] = &chainCheck{set: s, key: o.Key, plan: c, rows: o.Rows(c.Name)}
		if o.Memory != nil {
			checks[c].seen = o.Memory.Seen(s.Index.TrustDomain, c.Name)
		}
	}
	if p.totals != nil {
		if err := checks[p.totals].verifyTotals(ctx, p, func(c *chainPlan, t *total) { checks[c].addTotal(t) }); err != nil {
			return nil, err
		}
	}
	chains := make([]Chain, len(p.chains))
	if err := each(len(chains), min(runtime.GOMAXPROCS(0), maxWorkers), func(i int) (err error) {
		check := checks[p.chains[i]]
		if check.plan != p.totals {
			err = check.verify(ctx, checks[p.totals])
		}
		chains[i] = check.result
		return err
	}); err != nil {
		return nil, err
	}
	return chains, nil
}

// ValidWithoutCheckpoint reports whether err, from [Set.Verify], is a failure only against the
// checkpoints.
func (s *Set) ValidWithoutCheckpoint(ctx context.Context, o Options, err error) bool {
	fault, ok := errors.AsType[*attest.Fault](err)
	if !ok || o.Memory == nil || o.Memory.Seen(s.Index.TrustDomain, fault.Chain) == nil {
		return false
	}
	o.Memory = nil
	o.Rows = func(string) residency.Rows { return discard{} }
	_, err = s.Verify(ctx, o)
	return err == nil
}

type discard struct{}

func (discard) Flow(residency.Flow)     {}
func (discard) Gap(residency.Gap)       {}
func (discard) Change(residency.Change) {}

func isFault(err error) bool {
	_, ok := errors.AsType[*attest.Fault](err)
	return ok
}

// Notes returns what the checkpoints show about the age and the continuity of a verified set.
func Notes(chains []Chain) (notes []string) {
	has := func(want attest.Continuity) bool {
		return slices.ContainsFunc(chains, func(c Chain) bool { return c.Continuity == want && !c.Continued })
	}
	var issuedMS, checkpointMS int64
	for _, c := range chains {
		if c.Now.IssuedMS > c.IssuedMS {
			issuedMS, checkpointMS = c.IssuedMS, max(checkpointMS, c.Now.IssuedMS)
		}
	}
	if has(attest.Earlier) {
		notes = append(notes, fmt.Sprintf("These records were issued at %s, and you have verified later ones from %s. They lack anything that was reported since.",
			formatTime(issuedMS), formatTime(checkpointMS)))
	}
	if has(attest.Skipped) {
		notes = append(notes, "The period begins after the saved checkpoint, so the time between them is not verified. To verify it, fetch with an earlier --from.")
	}
	return notes
}

func formatTime(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }
