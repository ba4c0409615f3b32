package audit_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/sdk/attest"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// archiveHost is a host with its own data directory on a shared store.
type archiveHost struct {
	audit.Attester
	t       *testing.T
	id, dir string
	peer    *archiveHost
}

func newArchiveHost(t *testing.T, shared *audit.Attester, id string, o audit.RetainOptions) *archiveHost {
	h := &archiveHost{Attester: *shared, t: t, id: id, dir: t.TempDir()}
	o.Store, o.Log, o.Dir, o.HostID, o.Keep = shared.Store, shared.Log, h.dir, id, 90*day
	o.Peers = func(context.Context) ([]audit.Peer, error) {
		if h.peer == nil {
			return nil, nil
		}
		return []audit.Peer{{ID: h.peer.id, Read: func(_ context.Context, chain, name string) ([]byte, error) {
			return os.ReadFile(filepath.Join(h.peer.dir, "segments", chain, name))
		}}}, nil
	}
	h.Archive = audit.NewRetention(o)
	return h
}

func (h *archiveHost) prune(age time.Duration, remove bool) audit.Pruned {
	h.t.Helper()
	p, err := h.Archive.Prune(h.t.Context(), admin, "web", age, remove)
	noError(h.t, err)
	return p
}

func (h *archiveHost) files() []string {
	names, _ := filepath.Glob(filepath.Join(h.dir, "segments/web/*"))
	return names
}

// fetch returns the directory that dona attest fetch --evidence would write.
func (h *archiveHost) fetch(q audit.Question) (dir fstest.MapFS, omitted string) {
	h.t.Helper()
	dir, q.Chain, q.Evidence = fstest.MapFS{}, "web", true
	for n := 1; n == 1 || q.FromSeq != 0; n++ {
		signed, err := h.Attest(h.t.Context(), admin, q)
		noError(h.t, err)
		if size := len(signed.Report) + len(bytes.Join(signed.Evidence, nil)); size > 4<<20 {
			h.t.Fatalf("a reply has %d bytes", size)
		}
		report, signature := attest.PageName(n)
		dir[report], dir[signature] = &fstest.MapFile{Data: signed.Report}, &fstest.MapFile{Data: signed.Signature}
		for _, data := range signed.Evidence {
			dir["evidence/"+attest.EvidenceName(data)] = &fstest.MapFile{Data: data}
		}
		r, err := attest.Parse(signed.Report)
		noError(h.t, err)
		q.FromUnix, q.FromSeq, omitted = 0, r.NextSeq, omitted+signed.Omitted
	}
	return dir, omitted
}

func (h *archiveHost) verify(dir fstest.MapFS) (*attest.Result, error) {
	key, err := attest.ParseKey(h.Signer.PublicPEM())
	noError(h.t, err)
	return attest.VerifyDir(dir, attest.Options{Key: key})
}

// covers checks where a verified attestation starts, and its explanation for that.
func (h *archiveHost) covers(q audit.Question, first uint64, why string) *attest.Result {
	h.t.Helper()
	dir, omitted := h.fetch(q)
	r, err := h.verify(dir)
	noError(h.t, err)
	if r.FirstSeq != first || !strings.Contains(omitted, why) || why == "" && omitted != "" {
		h.t.Fatalf("host %s starts at %d and reports %q, want %d and %q", h.id, r.FirstSeq, omitted, first, why)
	}
	return r
}

func TestArchiveFromAnyHost(t *testing.T) {
	shared := attester(t)
	a, b := newArchiveHost(t, shared, "a", audit.RetainOptions{}), newArchiveHost(t, shared, "b", audit.RetainOptions{})
	for _, h := range []*archiveHost{a, b} {
		fill(t, shared, "web", 20)
		h.prune(0, false)
	}
	b.covers(audit.Question{MaxEntries: 7}, 20, "entries 1 to 19 are in segments/web/1-19.*, archived by host a")
	if _, err := b.Attest(t.Context(), admin, audit.Question{Chain: "web", FromSeq: 3}); !refusal.Is(err, refusal.Precondition) || !strings.Contains(err.Error(), "host a") {
		t.Errorf("an unavailable from_seq: %v", err)
	}
	a.peer, b.peer = b, a
	for _, size := range []uint32{0, 1, 19, 20} {
		b.covers(audit.Question{MaxEntries: size}, 1, "")
	}
	noError(t, a.Archive.Sync(t.Context()))
	a.peer = nil
	a.covers(audit.Question{}, 1, "")

	// The last entry is changed, so the file is still a valid chain on its own.
	name := a.files()[0]
	packed, err := os.ReadFile(name)
	noError(t, err)
	unzipped, err := gzip.NewReader(bytes.NewReader(packed))
	noError(t, err)
	text, err := io.ReadAll(unzipped)
	noError(t, errors.Join(err, os.Remove(name)))
	noError(t, os.WriteFile(strings.TrimSuffix(name, ".gz"), bytes.Replace(text, []byte(`"f18"`), []byte(`"f99"`), 1), 0o600))
	if _, err := a.Attest(t.Context(), admin, audit.Question{Chain: "web", MaxEntries: 19}); !refusal.Is(err, refusal.Precondition) {
		t.Errorf("a modified segment: %v", err)
	}
	a.peer = b
	a.covers(audit.Question{}, 1, "")
	_, err = attest.VerifySegments(os.DirFS(a.dir), "example.org")
	noError(t, err)
}

func TestArchiveTimeRangesAndExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shared, start := attester(t), time.Now().Unix()
		a := newArchiveHost(t, shared, "a", audit.RetainOptions{})
		b := newArchiveHost(t, shared, "b", audit.RetainOptions{ExpireAfter: 25 * time.Second})
		b.peer = a
		for range 4 { // entries 1-10 at 0 s, 11-20 at 10 s, and so on
			fill(t, shared, "web", 10)
			a.prune(time.Second, false)
			time.Sleep(10 * time.Second)
		}
		for from := range int64(4) {
			for to := from; to < 4; to++ {
				r := b.covers(audit.Question{FromUnix: start + 10*from, ToUnix: start + 10*to, MaxEntries: 10}, uint64(10*from+1), "")
				if r.LastSeq != uint64(10*to+10) {
					t.Errorf("periods %d to %d end at entry %d", from, to, r.LastSeq)
				}
			}
		}
		noError(t, a.Archive.Move(t.Context()))
		a.covers(audit.Question{}, 1, "") // nothing expires by default
		noError(t, errors.Join(b.Archive.Move(t.Context()), a.Archive.Sync(t.Context())))
		a.covers(audit.Question{MaxEntries: 4}, 21, "up to 20 are not included: they were deleted")
		if len(a.files()) != 1 || len(b.files()) != 1 {
			t.Errorf("files after expiry: %v, %v", a.files(), b.files())
		}
		if p := a.prune(5*time.Second, true); p != (audit.Pruned{Archived: 10, Deleted: 20}) || len(a.files()) != 0 {
			t.Errorf("prune: %+v, %v", p, a.files())
		}
		b.covers(audit.Question{}, 41, "deleted")
		if r, _ := ask(t, shared, audit.Question{Chain: audit.HostChain}); bytes.Count(bytes.Join(r.Entries, nil), []byte("audit.expire")) != 2 {
			t.Errorf("the host chain: %s", r.Entries)
		}
	})
}

func TestByteBudget(t *testing.T) {
	const budget = 100_000
	shared := attester(t)
	h := newArchiveHost(t, shared, "a", audit.RetainOptions{MaxBytes: budget}) // none of the services exists
	chains := []string{"web", "b", "c", "d"}
	for round := range 6 {
		for i, chain := range chains {
			fill(t, shared, chain, 150/(i+1))
		}
		noError(t, h.Archive.Move(t.Context()))
		stored := 0
		for _, chain := range chains {
			for _, line := range storedLines(t, shared, chain) {
				stored += len(line)
			}
		}
		if stored > budget || stored < budget/2 {
			t.Errorf("round %d: %d bytes are stored", round, stored)
		}
	}
	if r := h.covers(audit.Question{}, 1, ""); r.Entries != 900 {
		t.Errorf("%d entries are attested", r.Entries)
	}
}

func storedLines(t *testing.T, a *audit.Attester, chain string) (lines [][]byte) {
	var entries []store.LogEntry
	noError(t, a.Store.View(t.Context(), func(tx store.ReadTx) (err error) { entries, err = tx.ReadLog("audit/"+chain, 1, 0); return err }))
	for _, e := range entries {
		lines = append(lines, e.Payload)
	}
	return lines
}

func TestEvidenceIsArchivedAndVerified(t *testing.T) {
	shared := attester(t)
	a, b := newArchiveHost(t, shared, "a", audit.RetainOptions{}), newArchiveHost(t, shared, "b", audit.RetainOptions{})
	b.peer = a
	item := func(i int) []byte { return bytes.Repeat([]byte{byte(i)}, audit.MaxEvidence) }
	for i := range 71 { // more than one reply holds; the newest repeats the first
		e := entry(i)
		e.Evidence = []audit.Evidence{{Kind: `query:"p99"`, Data: item(i % 70)}}
		update(t, shared.Store, func(tx store.Tx) error { return shared.Log.Append(tx, "web", e) })
	}
	a.prune(0, false)
	update(t, shared.Store, func(tx store.Tx) error {
		for i := range 70 {
			if blob, err := tx.Get("audit/web/blob/" + attest.EvidenceName(item(i))); err != nil || blob.Exists() != (i == 0) {
				t.Errorf("item %d is stored: %v, %v", i, blob.Exists(), err)
			}
		}
		return nil
	})
	dir, _ := b.fetch(audit.Question{})
	if r, err := b.verify(dir); err != nil || r.Evidence != 71 || r.MissingEvidence != 0 {
		t.Fatalf("%+v, %v", r, err)
	}
	name := "evidence/" + attest.EvidenceName(item(5))
	dir[name].Data[0]++
	var fault *attest.Fault
	if _, err := b.verify(dir); !errors.As(err, &fault) || fault.Seq != 6 {
		t.Errorf("modified evidence: %v", err)
	}
	delete(dir, name)
	if r, err := b.verify(dir); err != nil || r.MissingEvidence != 1 {
		t.Errorf("missing evidence: %+v, %v", r, err)
	}
	dir["report-2.json"].Data = make([]byte, attest.MaxReportBytes+1)
	if _, err := b.verify(dir); !errors.As(err, &fault) || !strings.Contains(fault.Cause, "the limit is") {
		t.Errorf("an oversized report: %v", err)
	}
}

// The first release wrote uncompressed segments, without a catalog, on whichever host came first.
func TestUncatalogedSegments(t *testing.T) {
	shared := attester(t)
	a, b := newArchiveHost(t, shared, "a", audit.RetainOptions{}), newArchiveHost(t, shared, "b", audit.RetainOptions{})
	a.peer, b.peer = b, a
	fill(t, shared, "web", 40)
	lines := storedLines(t, shared, "web")
	for i, h := range []*archiveHost{a, b, b} {
		dir := filepath.Join(h.dir, "segments/web")
		noError(t, os.MkdirAll(dir, 0o700))
		noError(t, os.WriteFile(filepath.Join(dir, fmt.Sprintf("%d-%d.ndjson", 10*i+1, 10*i+10)), append(bytes.Join(lines[10*i:10*i+10], []byte("\n")), '\n'), 0o600))
	}
	hash := sha256.Sum256(lines[29])
	update(t, shared.Store, func(tx store.Tx) error {
		return errors.Join(tx.Trim("audit/web", 30), store.Save(tx, "audit/web/segments", &statev1.ChainSegments{LastSeq: 30, LastHash: hash[:]}))
	})
	b.prune(0, false)
	b.covers(audit.Question{MaxEntries: 8}, 11, "entries 1 to 10 are in segments/web on the host that archived them")
	noError(t, a.Archive.Sync(t.Context()))
	b.covers(audit.Question{}, 1, "")
}

func TestAttestationWhileArchiving(t *testing.T) {
	shared := attester(t)
	a, b := newArchiveHost(t, shared, "a", audit.RetainOptions{}), newArchiveHost(t, shared, "b", audit.RetainOptions{})
	a.peer, b.peer = b, a
	for range 15 {
		fill(t, shared, "web", 20)
		var pruning sync.WaitGroup
		for _, h := range []*archiveHost{a, b} {
			pruning.Go(func() {
				if _, err := h.Archive.Prune(t.Context(), admin, "", 0, false); err != nil {
					t.Error(err)
				}
			})
		}
		a.covers(audit.Question{MaxEntries: 50}, 1, "")
		pruning.Wait()
	}
	b.covers(audit.Question{}, 1, "")
}

func TestRejectedTrimsLeaveOneFile(t *testing.T) {
	a, dir := attester(t), t.TempDir()
	r := keeping(t, failing{Store: a.Store, err: store.ErrFull}, a, dir, func(o *audit.RetainOptions) { o.MaxEntries = 10 })
	for range 3 {
		fill(t, a, "web", 20)
		if err := r.Move(t.Context()); !errors.Is(err, store.ErrFull) {
			t.Fatal(err)
		}
	}
	if files, err := os.ReadDir(filepath.Join(dir, "segments/web")); len(files) != 1 {
		t.Errorf("%v, %v", files, err)
	}
}
