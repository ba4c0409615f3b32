package attest

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
)

// A Page is one report, exactly as the host sent it, with its signature. An attestation has one
// or more pages.
type Page struct {
	Name      string // used in errors, such as the file name
	Report    []byte
	Signature []byte
}

// Options holds the values that an attestation is verified against.
type Options struct {
	// Key is the signer's public key, and is required. Get it from a source that you trust,
	// never from the response that contains the report.
	Key ed25519.PublicKey
	// Service and Nonce must match the reports, unless they are nil.
	Service, Nonce *string
	// Seen is the chain's last checkpoint, or nil. Use [Parse] to find a page's chain.
	Seen *Seen
	// AllowGap accepts reports that have no start time and do not begin with the chain, although
	// there is no checkpoint. The entries before them are not verified.
	AllowGap bool
	// Through, unless it is 0, accepts reports that reach this entry even if the last one is
	// marked to continue.
	Through uint64
	// OnReport, unless it is nil, is called with each report in order, once its signature and
	// entries are verified. Its error stops the verification and is returned. A later check can
	// still fail, so use what it collects only if the verification succeeds.
	OnReport func(*Report) error
}

// A Result summarizes a verified attestation. Its fields correspond to those of [Report].
type Result struct {
	TrustDomain string
	Service     string
	Nonce       string
	IssuedMS    int64 // of the last page, in Unix milliseconds
	KeyID       string
	Pages       int
	FirstSeq    uint64 // 0 if there are no entries
	LastSeq     uint64
	Entries     uint64 // number of entries on all pages
	Gaps        uint64
	Head        Head // of the last page
	Older       *Older
	Decisions   []Decisions
	Checked     []string // what was verified, one sentence each
	NotProvable []string // what this attestation cannot prove, one sentence each
	Now         Seen     // the checkpoint for the next verification
	Continuity  Continuity

	// References to evidence whose file [VerifyDir] verified, or did not find.
	Evidence, MissingEvidence uint64
}

// Verify verifies each page's signature, layout, entries and head, that the pages continue each
// other and the checkpoint, and that no call was allowed outside its permitted regions. An
// error is a [*Fault] that identifies the first invalid entry.
func Verify(pages []Page, o Options) (*Result, error) {
	if len(pages) == 0 {
		return nil, &Fault{Cause: "no reports found"}
	}
	v := verifier{o: o, decisions: newDecisions()}
	for _, p := range pages {
		if err := v.add(p); err != nil {
			return nil, err
		}
	}
	return v.finish()
}

func (v *verifier) add(p Page) error {
	v.pages, v.pageName = v.pages+1, p.Name
	err := v.page(p)
	if err == nil && v.o.OnReport != nil {
		err = v.o.OnReport(v.last)
	}
	if f, ok := errors.AsType[*Fault](err); ok && f.Page == "" {
		f.Page = p.Name
	}
	return err
}

func (v *verifier) finish() (*Result, error) {
	reached := v.o.Through != 0 && v.last.LastSeq >= v.o.Through
	if v.last.NextSeq != 0 && !reached {
		return nil, &Fault{Page: v.pageName, Chain: v.last.Service, Seq: v.last.NextSeq,
			Cause: "is missing: the report continues at this entry, but there is no further report"}
	}
	return v.result(v.pages)
}

type verifier struct {
	o         Options
	last      *Report // the page before
	first     *Report
	from      *Report // the first page that has entries
	chain     *Chain  // after the entries so far
	entries   uint64
	gaps      uint64
	seenHash  string // of the entry that is remembered, once it is passed
	decisions *decisions
	pages     int
	pageName  string // of last
}

func (v *verifier) page(p Page) error {
	r, err := Parse(p.Report)
	if !ed25519.Verify(v.o.Key, p.Report, p.Signature) {
		return v.forged(r, err)
	}
	if err != nil {
		return err
	}
	bad := func(format string, args ...any) error {
		return &Fault{Chain: r.Service, Cause: fmt.Sprintf(format, args...)}
	}
	switch id := KeyID(v.o.Key); {
	case r.KeyID != id:
		return bad("the declared signer is %.80s, but the signing key is %s", r.KeyID, id)
	case v.o.Service != nil && r.Service != *v.o.Service:
		return bad("the report is for %.80q, expected %.80q", r.Service, *v.o.Service)
	case v.o.Nonce != nil && r.Nonce != *v.o.Nonce:
		return bad("the nonce is %.80q, expected %.80q: the report belongs to a different request", r.Nonce, *v.o.Nonce)
	}
	if err := v.follows(r); err != nil {
		return err
	}
	chain, gaps, err := v.run(r, v.decisions)
	if err != nil {
		return err
	}
	if gaps != r.Gaps {
		return bad("gaps is %d, but the entries record %d", r.Gaps, gaps)
	}
	if err := checkHead(r); err != nil {
		return err
	}
	v.entries += uint64(len(r.Entries))
	v.gaps += gaps
	v.last = r
	if v.first == nil {
		v.first = r
	}
	if v.from == nil && len(r.Entries) > 0 {
		v.from = r
	}
	if chain != nil {
		v.chain = chain
	}
	return nil
}

// forged says why a signature does not hold, as exactly as the bytes let it: the
// first bad entry, or another key.
func (v *verifier) forged(r *Report, err error) error {
	const cause = "the signature does not match the report and the pinned key"
	var f *Fault
	if err == nil {
		if id := KeyID(v.o.Key); r.KeyID != id {
			return &Fault{Chain: r.Service, Cause: fmt.Sprintf("%s: the declared signer is %.80s, the pinned key is %s", cause, r.KeyID, id)}
		}
		if _, _, err = v.run(r, newDecisions()); err == nil {
			err = checkHead(r)
		}
	}
	if errors.As(err, &f) {
		why := f.Cause
		if f.Seq != 0 {
			why = fmt.Sprintf("entry %d %s", f.Seq, f.Cause)
		}
		return &Fault{Chain: f.Chain, Seq: f.Seq, Cause: "differs from the signed content: " + why}
	}
	return &Fault{Cause: cause + ": the report or its signature was modified"}
}

// follows checks that a page is the one after those before.
func (v *verifier) follows(r *Report) error {
	if v.last == nil {
		return nil
	}
	bad := func(format string, args ...any) error {
		return &Fault{Chain: r.Service, Seq: r.FirstSeq, Cause: fmt.Sprintf(format, args...)}
	}
	switch l := v.last; {
	case l.NextSeq == 0:
		return bad("is on an extra page: the previous page is marked as the last")
	case r.TrustDomain != l.TrustDomain || r.Service != l.Service:
		return bad("belongs to chain %.80q in %.80q, but the previous page to %.80q in %.80q", r.Service, r.TrustDomain, l.Service, l.TrustDomain)
	case r.Nonce != l.Nonce:
		return bad("is on a page with the nonce %.80q, but the previous page has %.80q", r.Nonce, l.Nonce)
	case r.FirstSeq != l.NextSeq:
		return bad("starts this page, but the previous page continues at %d", l.NextSeq)
	case r.FirstPrev != l.LastHash:
		return bad("starts this page but does not link to the previous page: first_prev is %s, the previous last_hash is %s", r.FirstPrev, l.LastHash)
	case r.Head.Seq < l.Head.Seq:
		return bad("is on a page whose head is entry %d, but the previous page had %d", r.Head.Seq, l.Head.Seq)
	}
	return nil
}

// run checks the entries of one page: numbers, links, hashes.
func (v *verifier) run(r *Report, counts *decisions) (chain *Chain, gaps uint64, err error) {
	bad := func(seq uint64, format string, args ...any) (*Chain, uint64, error) {
		return nil, 0, &Fault{Chain: r.Service, Seq: seq, Cause: fmt.Sprintf(format, args...)}
	}
	if len(r.Entries) == 0 {
		if r.FirstSeq != 0 || r.LastSeq != 0 || r.FirstPrev != "" || r.LastHash != "" || r.NextSeq != 0 {
			return bad(0, "the report has no entries, but first_seq, last_seq, first_prev, last_hash or next_seq is set")
		}
		return nil, 0, nil
	}
	if r.FirstSeq == 0 || r.LastSeq != r.FirstSeq+uint64(len(r.Entries))-1 {
		return bad(0, "first_seq %d and last_seq %d are inconsistent with %d entries", r.FirstSeq, r.LastSeq, len(r.Entries))
	}
	prev, err := hex.DecodeString(r.FirstPrev)
	if err != nil || !isHash([]byte(r.FirstPrev)) {
		return bad(0, "first_prev is %.80q: expected 64 hex digits", r.FirstPrev)
	}
	if genesis := Genesis(r.TrustDomain, r.Service); r.FirstSeq == 1 && !bytes.Equal(prev, genesis[:]) {
		return bad(0, "first_prev is %s, the chain begins with %x", r.FirstPrev, genesis)
	}
	chain = ChainAfter(r.Service, r.FirstSeq-1, [32]byte(prev))
	i, err := chain.addAll(r.Entries, func(_ int, l *line) error {
		if v.o.Seen != nil && l.seq == v.o.Seen.Seq {
			hash := chain.Hash()
			v.seenHash = hex.EncodeToString(hash[:])
		}
		lost, cause := counts.add(l)
		if cause != "" {
			return &Fault{Chain: r.Service, Seq: l.seq, Cause: cause}
		}
		gaps += lost
		return nil
	})
	if err != nil {
		return nil, 0, blame(r, i, err)
	}
	if hash := chain.Hash(); hex.EncodeToString(hash[:]) != r.LastHash {
		if r.Head.Seq == r.LastSeq && r.Head.Hash == hex.EncodeToString(hash[:]) {
			return bad(0, "last_hash is %.80q, the last entry hashes to %x", r.LastHash, hash)
		}
		return bad(r.LastSeq, "hashes to %x, last_hash is %.80q", hash, r.LastHash)
	}
	return chain, gaps, nil
}

// blame decides which of two entries that do not fit is the bad one: the later is
// good when what follows names its hash.
func blame(r *Report, i int, err error) error {
	var f *Fault
	if !errors.As(err, &f) || !f.unlinked {
		return err
	}
	hash := sha256.Sum256(r.Entries[i])
	next := r.LastHash
	if i+1 < len(r.Entries) {
		l, err := parseLine(r.Entries[i+1])
		if err != nil {
			return f
		}
		next = string(l.prev)
	}
	if next != hex.EncodeToString(hash[:]) {
		return f
	}
	if i == 0 {
		return &Fault{Chain: r.Service, Cause: fmt.Sprintf("first_prev is %s, but entry %d links to a different hash", r.FirstPrev, f.Seq)}
	}
	before := sha256.Sum256(r.Entries[i-1])
	return &Fault{Chain: r.Service, Seq: f.Seq - 1, Cause: fmt.Sprintf("was changed: it hashes to %x, but the valid entry %d links to a different hash", before, f.Seq)}
}

// checkHead checks a page's head and next_seq against its entries.
func checkHead(r *Report) error {
	bad := func(format string, args ...any) error {
		return &Fault{Chain: r.Service, Cause: fmt.Sprintf(format, args...)}
	}
	genesis := Genesis(r.TrustDomain, r.Service)
	switch {
	case !isHash([]byte(r.Head.Hash)):
		return bad("the head's hash is %.80q: expected 64 hex digits", r.Head.Hash)
	case r.Head.Seq < r.LastSeq:
		return bad("the head is entry %d, before the report's last entry, %d", r.Head.Seq, r.LastSeq)
	case r.Head.Seq == r.LastSeq && len(r.Entries) > 0 && r.Head.Hash != r.LastHash:
		return bad("the head is entry %d with hash %s, that entry hashes to %s", r.Head.Seq, r.Head.Hash, r.LastHash)
	case r.Head.Seq == 0 && r.Head.Hash != hex.EncodeToString(genesis[:]):
		return bad("the chain is empty, but its head is not the initial hash %x", genesis)
	case r.NextSeq != 0 && (r.NextSeq != r.LastSeq+1 || r.NextSeq > r.Head.Seq):
		return bad("next_seq is %d, after last_seq %d with head %d", r.NextSeq, r.LastSeq, r.Head.Seq)
	case r.NextSeq == 0 && r.FromUnix == 0 && r.ToUnix == 0 && len(r.Entries) > 0 && r.LastSeq != r.Head.Seq:
		return bad("the log is truncated: all entries were requested, but the report ends at entry %d and the head is %d", r.LastSeq, r.Head.Seq)
	case r.Older != nil && (!isHash([]byte(r.Older.LastHash)) || len(r.Entries) > 0 && r.FirstSeq <= r.Older.LastSeq):
		return bad("older refers to entry %d with hash %.80q, but the report starts at %d", r.Older.LastSeq, r.Older.LastHash, r.FirstSeq)
	case r.Older != nil && len(r.Entries) > 0 && r.FirstSeq == r.Older.LastSeq+1 && r.FirstPrev != r.Older.LastHash:
		return bad("first_prev is %s, but the declared hash of the previous entry is %s", r.FirstPrev, r.Older.LastHash)
	}
	return nil
}

// begins checks that nothing is left out before the first entry, when a report was asked
// for from no time on and nothing is remembered that it could continue: whoever asked from
// an entry on, which the report does not tell, accepts the gap.
func (v *verifier) begins() error {
	f := v.first
	if f.FromUnix != 0 || v.o.Seen != nil || v.o.AllowGap {
		return nil
	}
	begin := uint64(1)
	if f.Older != nil {
		begin = f.Older.LastSeq + 1
	}
	first := f.FirstSeq
	if first == 0 && f.ToUnix == 0 { // it says that there is nothing up to its head
		first = f.Head.Seq + 1
	}
	if first <= begin {
		return nil
	}
	return &Fault{Chain: f.Service, Seq: begin,
		Cause: fmt.Sprintf("is missing: expected the start of the chain, but the report starts at %d; if it was fetched with --from-seq, use --allow-gap", first)}
}

func (v *verifier) result(pages int) (*Result, error) {
	if err := v.begins(); err != nil {
		return nil, err
	}
	l := v.last
	r := &Result{
		TrustDomain: l.TrustDomain, Service: l.Service, Nonce: l.Nonce, IssuedMS: l.IssuedMS, KeyID: l.KeyID, Pages: pages,
		Entries: v.entries, Gaps: v.gaps, Head: l.Head, Older: v.first.Older, Decisions: v.decisions.list(),
	}
	checked := func(format string, args ...any) { r.Checked = append(r.Checked, fmt.Sprintf(format, args...)) }
	open := func(format string, args ...any) { r.NotProvable = append(r.NotProvable, fmt.Sprintf(format, args...)) }
	checked("%s signed by the pinned key %s", counted(uint64(pages), "report"), l.KeyID)
	if v.from != nil {
		r.FirstSeq, r.LastSeq = v.from.FirstSeq, v.chain.Seq()
		checked("entries %d to %d are complete, in order, unchanged and linked by their hashes", r.FirstSeq, r.LastSeq)
	}
	if r.FirstSeq == 1 {
		checked("entry 1 begins the chain %s of %s", r.Service, r.TrustDomain)
	}
	if r.LastSeq == l.Head.Seq && r.Entries > 0 {
		checked("the last entry was the head of the chain when the report was issued")
	}
	allowed, denied, unnamed := v.decisions.totals()
	if allowed > 0 || denied > 0 { // "0 calls" would contradict the calls that boundaries count
		checked("%s allowed, each into a region that its rule allows; %d denied", counted(allowed, "call"), denied)
	}

	if err := v.continues(r); err != nil {
		return nil, err
	}
	v.describeRange(r, open)
	if unnamed > 0 {
		open("data residency of %s: the entries list no allowed regions", counted(unnamed, "call"))
	}
	if callers := v.decisions.xds; len(callers) > 0 {
		open("data residency of calls from xDS clients, which have no per-decision records: %s", callers)
	}
	if r.Gaps > 0 {
		open("the contents of %s from clients: lost before reaching the host", counted(r.Gaps, "batch"))
	}
	if v.o.Nonce == nil {
		open("that this is the latest report: this requires the request's nonce")
	}
	open("that entries not previously verified are original: anyone with the signing key can sign a different history")
	open("that clients reported every decision: the log contains only reported decisions")
	open("where calls without a region limit went: they are not in these totals, and are not recorded at all until dona region set defines a region")
	open("that an endpoint was in its region: endpoints declare their own regions")
	return r, nil
}

// describeRange lists the parts of the chain that the reports do not cover.
func (v *verifier) describeRange(r *Result, open func(string, ...any)) {
	if r.Entries == 0 {
		open("anything about entries: the requested range is empty")
	}
	oldest := uint64(1)
	if r.Older != nil {
		oldest = r.Older.LastSeq + 1
		open("events up to entry %d: they are archived in segment files (%s on the host) or have expired; run dona attest verify-segments and compare the last hash with %s", r.Older.LastSeq, r.Older.Segments, r.Older.LastHash)
	}
	if r.FirstSeq > oldest {
		open("events before entry %d: they were not requested or are not included", r.FirstSeq)
	}
	if r.Entries > 0 && r.LastSeq < r.Head.Seq {
		open("events after entry %d, up to the head %d: they were not requested", r.LastSeq, r.Head.Seq)
	}
	if v.first.FromUnix != 0 || v.first.ToUnix != 0 {
		open("when calls were made: the time range selects by when hosts received the reports, so calls during an outage can appear after it")
	}
}

// continues compares the reports with the checkpoint, and sets the next one.
func (v *verifier) continues(r *Result) error {
	hash := v.seenHash
	if seen := v.o.Seen; seen != nil && v.from != nil && v.from.FirstSeq == seen.Seq+1 {
		hash = v.from.FirstPrev
	}
	if err := r.Continue(v.o.Seen, hash); err != nil {
		return err
	}
	if r.Continuity == EndsBefore {
		r.Now = *v.o.Seen // a later report can still be compared with it
	}
	return nil
}

// counted writes "1 call", "2 calls", "2 batches".
func counted(n uint64, noun string) string {
	switch {
	case n == 1:
		return "1 " + noun
	case noun == "batch":
		return fmt.Sprintf("%d batches", n)
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
