package attestset

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"github.com/klauspost/compress/gzip"
	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/attest"
)

// signerFile has the key that the host claims. It is never used for verification.
const signerFile = "signer.pem"

// maxReportEntries is the highest max_entries that a host accepts.
const maxReportEntries = 20_000

// A FetchedChain describes the reports that were written for one chain.
type FetchedChain struct {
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

// A WriteError is a failure to write the fetched files.
type WriteError struct{ Err error }

func (e *WriteError) Error() string { return "cannot write the reports: " + e.Err.Error() }
func (e *WriteError) Unwrap() error { return e.Err }

// FetchChain writes the reports of one chain to dir. An error is as for [Fetch].
func FetchChain(ctx context.Context, source Source, dir string, request *donav1.AttestationRequest) (FetchedChain, error) {
	got := FetchedChain{Dir: dir, Service: request.Service, Nonce: request.Nonce}
	d := download{get: source.GetAttestation, dir: dir, request: request, got: &got}
	_, err := d.run(ctx)
	return got, err
}

// A download writes consecutive reports to a directory. It keeps those that are already there.
type download struct {
	get      getReport
	dir      string
	request  *donav1.AttestationRequest // for the first report
	through  uint64                     // the last entry that is needed; 0 = as requested
	compress bool
	onReport func(*attest.Report) error // may be nil
	got      *FetchedChain
}

// run returns the last report.
func (d *download) run(ctx context.Context) (*attest.Report, error) {
	if err := os.MkdirAll(d.dir, 0o700); err != nil {
		return nil, &WriteError{err}
	}
	request := proto.CloneOf(d.request)
	if d.through != 0 {
		request.MaxEntries = 1 // the host finds the first entry, and the number of the rest follows
	}
	for n := 1; ; n++ {
		r, err := d.report(ctx, n, request)
		if err == nil && d.onReport != nil {
			err = d.onReport(r)
		}
		if err != nil {
			return nil, err
		}
		d.got.Reports++
		d.got.Entries += len(r.Entries)
		d.got.FirstSeq = cmp.Or(d.got.FirstSeq, r.FirstSeq)
		d.got.LastSeq = max(d.got.LastSeq, r.LastSeq)
		d.got.KeyID = r.KeyID
		if d.isLast(r) {
			return r, nil
		}
		request.FromUnix, request.FromSeq = 0, r.NextSeq
		if d.through != 0 {
			limit := cmp.Or(d.request.MaxEntries, maxReportEntries)
			request.MaxEntries = uint32(min(d.through-r.LastSeq, uint64(limit)))
		}
	}
}

func (d *download) isLast(r *attest.Report) bool {
	return r.NextSeq == 0 || d.through != 0 && r.LastSeq >= d.through
}

// report returns the n-th report from the directory, or else from the source.
func (d *download) report(ctx context.Context, n int, request *donav1.AttestationRequest) (*attest.Report, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if page, err := attest.ReadPage(os.DirFS(d.dir), n); err == nil && len(page.Signature) == ed25519.SignatureSize {
		if r, err := parseReport(page.Report, request); err == nil {
			return r, nil
		}
	}
	reply, err := d.get(ctx, request)
	if err != nil {
		return nil, err
	}
	r, err := parseReport(reply.GetReportJson(), request)
	if err != nil {
		return nil, err
	}
	d.got.Omitted = cmp.Or(d.got.Omitted, reply.GetOmitted())
	if err := d.save(n, r, reply); err != nil {
		return nil, &WriteError{err}
	}
	return r, nil
}

// save writes the report last. One that can be read therefore has its other files.
func (d *download) save(n int, r *attest.Report, reply *donav1.AttestationReply) error {
	name, signature := attest.PageName(n)
	files := map[string][]byte{signature: reply.GetSignature()}
	if d.isLast(r) {
		files[signerFile] = reply.GetSignerPublicKeyPem()
		files[attest.NonceFile] = []byte(r.Nonce + "\n")
	}
	if err := writeFiles(d.dir, files); err != nil {
		return err
	}
	if d.request.IncludeEvidence {
		if err := d.saveEvidence(r, reply.GetEvidence()); err != nil {
			return err
		}
	}
	if d.compress {
		return writeCompressed(filepath.Join(d.dir, name+attest.GzipSuffix), reply.GetReportJson())
	}
	return os.WriteFile(filepath.Join(d.dir, name), reply.GetReportJson(), 0o600)
}

// saveEvidence writes the items that a report refers to, and counts those that are absent.
func (d *download) saveEvidence(r *attest.Report, items [][]byte) error {
	dir := filepath.Join(d.dir, attest.EvidenceDir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	byName := map[string][]byte{}
	for _, data := range items {
		byName[attest.EvidenceName(data)] = data
	}
	for _, entry := range r.Entries {
		for _, ref := range attest.EvidenceOf(entry) {
			if data, found := byName[ref.SHA256]; !found {
				d.got.MissingEvidence++
			} else if err := os.WriteFile(filepath.Join(dir, ref.SHA256), data, 0o600); err != nil {
				return err
			}
		}
	}
	return nil
}

func writeFiles(dir string, files map[string][]byte) error {
	for name, data := range files {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			return err
		}
	}
	return nil
}

var compressors = sync.Pool{New: func() any {
	z, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // the level is valid
	return z
}}

func writeCompressed(file string, data []byte) error {
	z := compressors.Get().(*gzip.Writer)
	defer compressors.Put(z)
	packed := bytes.NewBuffer(make([]byte, 0, len(data)/6))
	z.Reset(packed)
	_, err := z.Write(data)
	if err := cmp.Or(err, z.Close()); err != nil {
		return err
	}
	return os.WriteFile(file, packed.Bytes(), 0o600)
}

// parseReport parses a report and checks that it matches the request.
func parseReport(text []byte, request *donav1.AttestationRequest) (*attest.Report, error) {
	r, err := attest.Parse(text)
	if err != nil {
		return nil, err
	}
	bad := func(format string, args ...any) (*attest.Report, error) {
		return nil, &attest.Fault{Chain: r.Service, Cause: fmt.Sprintf(format, args...)}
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
