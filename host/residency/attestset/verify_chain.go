package attestset

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/sdk/attest"
)

// A chainCheck verifies the parts of one chain, and passes on its rows.
type chainCheck struct {
	set  *Set
	key  ed25519.PublicKey
	plan *chainPlan
	rows residency.Rows
	seen *attest.Seen // may be nil

	seenHash string // what the set shows for the checkpoint's entry
	recount  recount
	result   Chain
}

// verifyTotals verifies the chain @totals, which c must be for, and calls fn with each total.
func (c *chainCheck) verifyTotals(ctx context.Context, p *plan, fn func(*chainPlan, *total)) error {
	part := c.plan.whole()
	var err error
	c.result.Result, _, err = c.verifyPart(ctx, part, c.seen, func(r *attest.Report, first bool) error {
		if first {
			// A total is written after the entries that it covers, so no missing one covers a later time.
			c.noteMissing(part, r, func(e *residency.Entry) int64 { return e.TimeMS })
		}
		return p.addTotals(r, fn)
	})
	c.result.Continued = err == nil && c.result.Continuity == attest.Continued
	return err
}

// addTotal passes on the rows of the chain's next total, unless minutes replace it.
func (c *chainCheck) addTotal(t *total) {
	if c.seen != nil && c.seen.Seq == t.LastSeq {
		c.seenHash = t.LastHash
	}
	if c.plan.full {
		c.recount.totals = append(c.recount.totals, t)
	}
	if !t.straddles(c.plan.asked) {
		t.Each(c.rows)
	}
}

// verify verifies the chain's minutes, after its totals. totals is nil if the set has none.
func (c *chainCheck) verify(ctx context.Context, totals *chainCheck) error {
	if c.plan.full && totals != nil && totals.result.MissingThrough == 0 {
		c.recount.through = c.plan.SummedSeq
	}
	var whole *attest.Result
	part := c.plan.whole()
	if _, err := os.Stat(filepath.Join(c.set.dir, part.folder)); err == nil || c.plan.needsWhole() {
		if whole, err = c.verifyWhole(ctx, part); err != nil {
			return err
		}
	}
	x := c.set.Index
	result := &attest.Result{
		TrustDomain: x.TrustDomain, Service: c.plan.Name, Nonce: x.Nonce, IssuedMS: x.IssuedMS, KeyID: x.KeyID,
		Head: attest.Head{Seq: c.plan.Seq, Hash: c.plan.Hash},
	}
	if err := c.verifyMinutes(ctx, result); err != nil {
		return err
	}
	c.result.Result = cmp.Or(whole, result)
	if whole == nil {
		if err := result.Continue(c.seen, c.seenHash); err != nil {
			return err
		}
	}
	summedSince := c.seen != nil && c.seen.Seq < c.plan.SummedSeq
	throughTotals := summedSince && totals != nil && totals.result.Continued
	c.result.Continued = c.result.Continuity == attest.Continued || throughTotals && c.result.Continuity != attest.Earlier
	return nil
}

func (c *chainCheck) verifyWhole(ctx context.Context, part part) (*attest.Result, error) {
	result, _, err := c.verifyPart(ctx, part, c.seen, func(r *attest.Report, first bool) error {
		if c.plan.SummedSeq != 0 {
			return c.recount.add(r)
		}
		if first {
			c.noteMissing(part, r, startOf)
		}
		return readRows(r, part, c.rows)
	})
	c.result.CheckedTotals = c.recount.checked
	return result, err
}

// verifyMinutes adds what it verified to sum.
func (c *chainCheck) verifyMinutes(ctx context.Context, sum *attest.Result) error {
	for _, part := range c.plan.minutes() {
		rows := c.rows
		result, last, err := c.verifyPart(ctx, part, nil, func(r *attest.Report, first bool) error {
			switch {
			case !first:
			case part.total == nil:
				c.noteMissing(part, r, startOf)
			case c.missingThrough(part, r) != 0:
				part.total.eachWithoutMinutes(c.plan.asked, c.rows)
				rows = discard{}
			}
			return readRows(r, part, rows)
		})
		if err != nil {
			return err
		}
		mustReachHead := part.total == nil && part.asked.ToUnix == 0 && part.asked.FromUnix > c.plan.asked.FromUnix
		if mustReachHead && result.LastSeq < part.last { // the store's clock stepped back behind the last total
			c.result.MissingThrough, c.result.FirstMS = part.last, 0
		}
		sum.Pages += result.Pages
		sum.Entries += result.Entries
		sum.FirstSeq = cmp.Or(sum.FirstSeq, result.FirstSeq)
		sum.LastSeq = max(sum.LastSeq, result.LastSeq)
		if part.endsPeriod(last) {
			break
		}
	}
	return nil
}

// verifyPart calls fn with each report, and returns the last one too. seen may be nil.
func (c *chainCheck) verifyPart(ctx context.Context, part part, seen *attest.Seen, fn func(r *attest.Report, first bool) error) (*attest.Result, *attest.Report, error) {
	var last *attest.Report
	name := c.plan.Name
	result, err := attest.VerifyDir(os.DirFS(filepath.Join(c.set.dir, part.folder)), attest.Options{
		Key: c.key, Service: &name, Nonce: &c.set.Index.Nonce, Seen: seen, Through: part.through,
		OnReport: func(r *attest.Report) error {
			first := last == nil
			last = r
			if err := cmp.Or(ctx.Err(), c.checkReport(part, r, first)); err != nil {
				return err
			}
			return fn(r, first)
		},
	})
	if missing, ok := errors.AsType[*fs.PathError](err); ok && errors.Is(err, fs.ErrNotExist) {
		err = &attest.Fault{Page: missing.Path, Chain: name, Cause: "the file is missing, but the signed index and totals require it"}
	}
	if fault, ok := errors.AsType[*attest.Fault](err); ok {
		fault.Page = path.Join(part.folder, fault.Page)
	} else if err != nil {
		err = fmt.Errorf("%s: %w", part.folder, err)
	}
	return result, last, err
}

// checkReport compares a verified report with the index and the totals.
func (c *chainCheck) checkReport(part part, r *attest.Report, first bool) error {
	bad := func(seq uint64, format string, args ...any) error {
		return &attest.Fault{Chain: r.Service, Seq: seq, Cause: fmt.Sprintf(format, args...)}
	}
	want := part.asked
	if !first {
		want.FromUnix = 0 // it continues at an entry
	}
	if c.seen != nil {
		c.seenHash = cmp.Or(hashAt(r, c.seen.Seq), c.seenHash)
	}
	startsLate := first && r.FromUnix == 0 && r.FirstSeq != unavailableBefore(r)+1
	switch hash := hashAt(r, part.known.Seq); {
	case r.TrustDomain != c.set.Index.TrustDomain:
		return bad(0, "the report is from %.80q, but the index from %.80q", r.TrustDomain, c.set.Index.TrustDomain)
	case r.FromUnix != want.FromUnix || r.ToUnix != want.ToUnix:
		return bad(0, "the report is for another period than the index: it has from_unix %d and to_unix %d, expected %d and %d", r.FromUnix, r.ToUnix, want.FromUnix, want.ToUnix)
	case startsLate:
		return bad(unavailableBefore(r)+1, "is missing: the index is for the whole chain, but the report starts later")
	case hash != "" && part.known.Hash != "" && hash != part.known.Hash:
		return bad(part.known.Seq, "has the hash %s, but %.80s in its total: history was rewritten", hash, part.known.Hash)
	}
	return c.plan.checkHead(r)
}

func unavailableBefore(r *attest.Report) uint64 {
	if r.Older == nil {
		return 0
	}
	return r.Older.LastSeq
}

// missingThrough returns the last entry that the host could not include in a part, or 0.
func (c *chainCheck) missingThrough(part part, first *attest.Report) uint64 {
	unavailable := unavailableBefore(first)
	// If the host skipped an entry that it had, the period begins after the unavailable ones.
	skipped := first.FirstSeq > unavailable+1
	if skipped || unavailable <= c.plan.BeforeSeq || unavailable < part.first {
		return 0
	}
	return unavailable
}

func startOf(e *residency.Entry) int64 { return e.Span().FromMS }

// noteMissing sets MissingThrough and FirstMS from the first report of a part.
func (c *chainCheck) noteMissing(part part, first *attest.Report, timeOf func(*residency.Entry) int64) {
	c.result.MissingThrough = c.missingThrough(part, first)
	c.result.Expired = c.result.MissingThrough != 0 && c.result.MissingThrough <= c.plan.ExpiredSeq
	var entry residency.Entry
	if c.result.Expired && c.plan.ExpiredMS != 0 {
		c.result.FirstMS = c.plan.ExpiredMS + 1
	} else if len(first.Entries) > 0 && entry.Parse(first.FirstSeq, first.Entries[0]) == nil {
		c.result.FirstMS = timeOf(&entry)
	}
}

// readRows passes on the rows of the entries that a part stands for.
func readRows(r *attest.Report, part part, rows residency.Rows) error {
	var entry residency.Entry
	for i, line := range r.Entries {
		seq := r.FirstSeq + uint64(i)
		if seq < part.first || seq > part.last {
			continue
		}
		err := entry.Parse(seq, line)
		if err == nil {
			err = residency.Read(&entry, rows)
		}
		if err != nil {
			return &attest.Fault{Chain: r.Service, Seq: seq, Cause: err.Error()}
		}
	}
	return nil
}
