package audit

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"math"
	"strconv"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/sdk/attest"
)

const (
	// ReportEntries is how many entries a report has at most, and when a question
	// does not say.
	ReportEntries = 20_000
	// ReportBytes is how many bytes of entries a report has at most, so that one
	// with its signature fits a message of 4 MiB; there is always room for one
	// entry.
	ReportBytes = 3 << 20
)

// A Question is what a report is asked to be about.
type Question struct {
	Chain      string
	FromUnix   int64 // 0 = the beginning
	ToUnix     int64 // 0 = the newest; else up to the end of that second
	FromSeq    uint64
	Nonce      string
	MaxEntries uint32 // 0 = ReportEntries
	Evidence   bool   // return the evidence too; it counts towards ReportBytes
}

// Check refuses a question that alone is wrong.
func (q Question) Check() error {
	if err := checkChain("service", q.Chain); err != nil {
		return err
	}
	const most = math.MaxInt64 / 1000
	switch {
	case q.FromUnix < 0 || q.FromUnix >= most:
		return refusal.Field("from_unix", "must be 0 or a time in Unix seconds, got %d", q.FromUnix)
	case q.ToUnix < 0 || q.ToUnix >= most:
		return refusal.Field("to_unix", "must be 0 or a time in Unix seconds, got %d", q.ToUnix)
	case q.ToUnix != 0 && q.FromUnix > q.ToUnix:
		return refusal.Field("from_unix", "(%d) must not be after to_unix (%d)", q.FromUnix, q.ToUnix)
	case q.FromSeq != 0 && q.FromUnix != 0:
		return refusal.Field("from_seq", "and from_unix are mutually exclusive")
	case q.MaxEntries > ReportEntries:
		return refusal.Field("max_entries", "must be at most %[2]d (0 selects the maximum), got %[1]d", q.MaxEntries, ReportEntries)
	}
	return refusal.Check("nonce", limits.Text(q.Nonce, limits.NonceLen))
}

// An Attester makes signed reports of the chains of one store.
type Attester struct {
	Store   store.Store // guarded, see Guard
	Log     *Log
	Signer  *Signer
	Archive *Retention // nil leaves out archived entries, and adds no totals

	OmitTotals bool // an index relies on no totals

	// OpenGaps, if set, lists the gaps that had not ended at an index's time. It runs before the
	// pending counts are chained, and may wait for callers to report.
	OpenGaps func(ctx context.Context, issuedMS int64) ([]residency.Gap, error)
}

// Report returns a signed report: the smallest run of entries without gaps that
// holds every entry whose time is in the range asked for, as far as it fits. All
// of it is durable. That it was asked for is an entry of its own, which is not in
// the report; one that goes on where another ended adds none while the chain's
// newest entry tells of it already, so that reading a chain to its end has one.
//
// It refuses as the package refusal says; a chain that does not hold is not signed.
func (a *Attester) Report(ctx context.Context, actor string, q Question) (report, signature []byte, err error) {
	signed, err := a.Attest(ctx, actor, q)
	return signed.Report, signed.Signature, err
}

// An Attestation is one signed report and the data that accompanies it.
type Attestation struct {
	Report, Signature []byte
	Evidence          [][]byte
	Omitted           string // which requested entries are unavailable, and where they are
}

// continuation identifies the request for a report's next page.
type continuation struct {
	nonce string
	seq   uint64
}

// Attest is [Attester.Report] with evidence. It chains pending counts first.
func (a *Attester) Attest(ctx context.Context, actor string, q Question) (Attestation, error) {
	if err := q.Check(); err != nil {
		return Attestation{}, err
	}
	// If every page added summaries, small pages would never reach the head.
	if !a.Log.nextPage.CompareAndDelete(q.Chain, continuation{q.Nonce, q.FromSeq}) {
		if err := a.Log.Summarize(ctx, a.Store, q.Chain); err != nil {
			return Attestation{}, err
		}
	}
	for range 5 {
		if signed, err := a.attempt(ctx, actor, q); !errors.Is(err, errMoved) {
			return signed, err
		}
	}
	return Attestation{}, &refusal.Error{Kind: refusal.Unavailable, Reason: "audit", Text: "the store rolled back entries or archived them while the report was being generated; try again"}
}

func (a *Attester) attempt(ctx context.Context, actor string, q Question) (signed Attestation, err error) {
	run := newRun(q)
	r, newest, err := a.read(ctx, run)
	if err != nil {
		return signed, err
	}
	if err := r.Complete(); err != nil {
		return signed, damaged(err)
	}
	if q.Evidence {
		if signed.Evidence, err = a.evidence(ctx, run, evidenceNames(r.Entries)); err != nil {
			return signed, err
		}
	}
	if err := a.issue(ctx, actor, r, q.FromSeq > 1 && newest.Kind == "attestation.issued" && newest.Actor == actor); err != nil {
		return signed, err
	}
	if r.NextSeq != 0 {
		a.Log.nextPage.Store(q.Chain, continuation{q.Nonce, r.NextSeq})
	}
	signed.Report, signed.Omitted = r.Encode(), run.omitted
	signed.Signature = a.Signer.sign(signed.Report)
	return signed, nil
}

// evidence returns the named items that exist in the run's segments or in the store.
func (a *Attester) evidence(ctx context.Context, run *run, names []string) (items [][]byte, err error) {
	found, err := storedEvidence(ctx, a.Store, run.q.Chain, names)
	if err != nil {
		return nil, err
	}
	maps.Copy(found, run.evidence)
	for _, name := range names {
		if data, ok := found[name]; ok {
			items = append(items, data)
		}
	}
	if len(items) < len(names) && errors.Is(a.Log.missingEntry(ctx, a.Store, run.q.Chain, run.firstStored), errMoved) {
		return nil, errMoved // the evidence was archived after its entries were read
	}
	return items, nil
}

// damaged refuses what rests on a chain that does not hold.
func damaged(cause error) error {
	return &refusal.Error{Kind: refusal.Precondition, Reason: "audit", Text: "the audit log is corrupt: " + cause.Error() + "; run dona store check for details", Cause: cause}
}

// page is how many entries one transaction reads.
const page = 1000

// read collects the run of entries, and looks at the newest one.
func (a *Attester) read(ctx context.Context, run *run) (r *attest.Report, newest attest.Entry, err error) {
	q := run.q
	r = &attest.Report{
		TrustDomain: a.Log.trustDomain, Service: q.Chain, Nonce: q.Nonce, FromUnix: q.FromUnix, ToUnix: q.ToUnix, KeyID: a.Signer.KeyID(),
	}
	var archived catalog
	var headHash [32]byte
	var oldest uint64
	err = a.Store.View(ctx, func(tx store.ReadTx) error {
		r.IssuedMS = tx.Now().UnixMilli()
		if r.Head.Seq, headHash, err = a.Log.Head(tx, q.Chain); err != nil {
			return err
		}
		r.Head.Hash = hex.EncodeToString(headHash[:])
		if r.Older, err = a.Log.Older(tx, q.Chain); err != nil {
			return err
		}
		oldest = 1
		if r.Older != nil {
			oldest = r.Older.LastSeq + 1
		}
		if a.Archive != nil && r.Older != nil && q.FromSeq < oldest {
			if archived, err = a.Log.catalog(tx, q.Chain); err != nil {
				return err
			}
		}
		if r.Head.Seq == 0 {
			return nil
		}
		last, err := tx.ReadLog(logName(q.Chain), r.Head.Seq, 1)
		if err != nil {
			return err
		}
		if len(last) == 1 {
			newest, err = attest.ParseEntry(last[0].Payload)
		}
		if len(last) != 1 || err != nil || sha256.Sum256(last[0].Payload) != headHash {
			return damaged(fmt.Errorf("chain %s: entry %d does not match the chain head", q.Chain, r.Head.Seq))
		}
		return nil
	})
	if err != nil {
		return nil, newest, err
	}
	switch {
	case r.Head.Seq == 0 && !isClusterChain(q.Chain):
		return nil, newest, refusal.New(refusal.NotFound, "service %s not found", limits.Quote(q.Chain))
	case q.FromSeq > r.Head.Seq+1:
		return nil, newest, refusal.New(refusal.Precondition, "from_seq %d is out of range: the chain of %s ends at entry %d", q.FromSeq, q.Chain, r.Head.Seq)
	case q.FromSeq != 0 && q.FromSeq < oldest && a.Archive == nil:
		return nil, newest, refusal.New(refusal.Precondition, "from_seq %d is out of range: entries up to %d are archived in segment files (%s in the host's data directory); start at %d or later",
			q.FromSeq, r.Older.LastSeq, r.Older.Segments, oldest)
	}
	run.firstStored = oldest
	prev := a.Log.Genesis(q.Chain)
	if r.Older != nil {
		prev = [32]byte(must(hex.DecodeString(r.Older.LastHash)))
	}
	var cov coverage
	if a.Archive != nil && r.Older != nil && q.FromSeq < oldest {
		if cov, err = a.Archive.cover(ctx, archived, run); err != nil {
			return nil, newest, err
		}
		if q.FromSeq != 0 && cov.older != nil && q.FromSeq <= cov.older.LastSeq {
			return nil, newest, refusal.New(refusal.Precondition, "from_seq %d is out of range; start at %d or later: %s", q.FromSeq, cov.older.LastSeq+1, cov.omitted)
		}
		if run.omitted = cov.omitted; len(cov.segments) > 0 || cov.final {
			r.Older = cov.older
		}
		if err := a.Archive.feed(ctx, cov.segments, run); err != nil {
			return nil, newest, err
		}
		if cov.final && !run.full {
			if run.reachesStore, err = a.storeHasLateEntry(ctx, run, r.Head.Seq); err != nil {
				return nil, newest, err
			}
		}
		if cov.final && run.reachesStore { // the run needs the segments in between
			again := newRun(q)
			again.reachesStore = true
			*run = *again
			return a.read(ctx, run)
		}
	}
	if !run.full && !cov.final {
		// The entry before from_seq is read for its hash.
		if err := a.Log.eachStored(ctx, a.Store, q.Chain, max(q.FromSeq, oldest+1)-1, r.Head.Seq, func(line store.LogEntry) error {
			if err := run.add(line, prev, period); err != nil {
				return err
			}
			if prev = sha256.Sum256(line.Payload); run.full {
				return errStop
			}
			return nil
		}); err != nil {
			return nil, newest, err
		}
	}
	run.end(r)
	return r, newest, nil
}

func must(b []byte, err error) []byte {
	if err != nil {
		panic("audit: " + err.Error())
	}
	return b
}

// run is the smallest run of entries that holds all of a range, as it is found.
type run struct {
	q       Question
	fromMS  int64
	toMS    int64
	max     int
	first   uint64
	prev    [32]byte
	entries [][]byte
	bytes   int
	within  int  // how many entries up to the last that is in range
	full    bool // and there is more in range than fits

	reachesStore bool              // a stored entry is in range, although later segments are not
	firstStored  uint64            // earlier entries are archived
	evidence     map[string][]byte // of archived entries, by hash
	omitted      string
}

func newRun(q Question) *run {
	r := &run{q: q, fromMS: math.MinInt64, toMS: math.MaxInt64, max: int(q.MaxEntries), evidence: map[string][]byte{}}
	if r.max == 0 {
		r.max = ReportEntries
	}
	if q.FromUnix != 0 {
		r.fromMS = q.FromUnix * 1000
	}
	if q.ToUnix != 0 {
		r.toMS = q.ToUnix*1000 + 999
	}
	return r
}

// add takes the next entry; prev is the hash of the one before it, and matters only until the run
// has begun.
func (r *run) add(line store.LogEntry, prev [32]byte, period func([]byte) (int64, int64, error)) error {
	if line.Seq < r.q.FromSeq {
		return nil
	}
	in := r.q.FromUnix == 0 && r.q.ToUnix == 0
	if !in {
		from, to, err := period(line.Payload)
		if err != nil {
			return damaged(fmt.Errorf("chain %s: entry %d %w", r.q.Chain, line.Seq, err))
		}
		in = to >= r.fromMS && from <= r.toMS
	}
	size := len(line.Payload)
	if r.q.Evidence {
		size = int(entrySize(line.Payload))
	}
	if r.first == 0 {
		if !in && r.q.FromSeq == 0 {
			return nil
		}
		r.first, r.prev = line.Seq, prev
	}
	if fits := len(r.entries) == 0 || len(r.entries) < r.max && r.bytes+size <= ReportBytes; !fits || r.full {
		r.full = r.full || in
		r.max = len(r.entries) // what is not taken once is not taken at all
		return nil
	}
	r.entries = append(r.entries, line.Payload)
	r.bytes += size
	if in {
		r.within = len(r.entries)
	}
	return nil
}

func (r *run) end(report *attest.Report) {
	if r.within == 0 && !r.full {
		return
	}
	report.FirstSeq, report.FirstPrev, report.Entries = r.first, hex.EncodeToString(r.prev[:]), r.entries[:r.within]
	if r.full {
		report.Entries, report.NextSeq = r.entries, r.first+uint64(len(r.entries))
	}
}

// errMoved says that what was read is not what the store holds now: a fault took
// back what was not durable yet.
var errMoved = errors.New("audit: the chain changed concurrently")

// issue makes durable all that a report is about, with the entry that it was made.
func (a *Attester) issue(ctx context.Context, actor string, r *attest.Report, told bool) error {
	return a.Store.Update(ctx, store.Hard, func(tx store.Tx) error {
		var head statev1.ChainHead
		if _, err := store.Load(tx, headKey(r.Service), &head); err != nil {
			return err
		}
		if r.Head.Seq > 0 {
			same, err := tx.ReadLog(logName(r.Service), r.Head.Seq, 1)
			if err != nil {
				return err
			}
			if head.GetSeq() < r.Head.Seq || len(same) != 1 || hashText(same[0].Payload) != r.Head.Hash {
				return errMoved
			}
		}
		if told {
			// Any hard write makes durable what was written before it.
			return store.Save(tx, headKey(r.Service), &head)
		}
		issued := Entry{Kind: "attestation.issued", Actor: actor, Detail: map[string]string{"first_seq": number(r.FirstSeq), "last_seq": number(r.LastSeq)}}
		if r.Service == TotalsChain { // a recent entry among old totals would keep them from expiring
			issued.Detail["chain"] = TotalsChain
			return a.Log.Append(tx, HostChain, issued)
		}
		return a.Log.Append(tx, r.Service, issued)
	})
}

func hashText(line []byte) string {
	sum := sha256.Sum256(line)
	return hex.EncodeToString(sum[:])
}

// number is empty, and so left out, for the numbers of a report without entries.
func number(n uint64) string {
	if n == 0 {
		return ""
	}
	return strconv.FormatUint(n, 10)
}

// Older says up to which entry a chain has moved to segment files; nil when all of
// it is in the store.
func (l *Log) Older(tx store.ReadTx, chain string) (*attest.Older, error) {
	var moved statev1.ChainSegments
	version, err := store.Load(tx, segmentsKey(chain), &moved)
	if err != nil || version == 0 {
		return nil, err
	}
	if len(moved.GetLastHash()) != sha256.Size {
		return nil, broken{fmt.Errorf("audit: chain %s: the archive record has no hash", chain)}
	}
	return &attest.Older{LastSeq: moved.GetLastSeq(), LastHash: hex.EncodeToString(moved.GetLastHash()), Segments: SegmentFolder(chain)}, nil
}

// SegmentFolder is where the segment files of a chain are, below the host's data
// directory.
func SegmentFolder(chain string) string { return "segments/" + chain }

func segmentsKey(chain string) string { return "audit/" + chain + "/segments" }
