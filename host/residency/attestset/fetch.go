package attestset

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/attest"
)

// A Source is a host. It is called concurrently.
type Source interface {
	GetAttestationIndex(context.Context, *donav1.AttestationIndexRequest) (*donav1.AttestationIndexReply, error)
	GetAttestation(context.Context, *donav1.AttestationRequest) (*donav1.AttestationReply, error)
}

// A Request selects a set.
type Request struct {
	Asked      attestindex.Asked
	Full       bool   // every entry of the period too
	Evidence   bool   // implies Full
	MaxEntries uint32 // per report; 0 = the host's limit

	// Progress, unless it is nil, is called concurrently after each chain.
	Progress func(done, chains int) `json:"-"`
}

// Fetched describes a set that was written.
type Fetched struct {
	Dir      string         `json:"dir"`
	Reports  int            `json:"reports"`
	Entries  int            `json:"entries"`
	Nonce    string         `json:"nonce"`
	KeyID    string         `json:"key_id"`
	IssuedMS int64          `json:"issued_ms"` // of the index; the set has nothing from after it
	Resumed  bool           `json:"resumed,omitempty"`
	Chains   []FetchedChain `json:"chains"` // as for Set.Verify; Dir is relative, and empty without reports
}

// fetchWorkers is how many calls are made at a time. Each can keep a core of the host busy.
const fetchWorkers = 4

// Fetch writes a set to dir. It continues an unfinished fetch of the same request there, and
// replaces anything else. It verifies no signature. An error is the source's, a [*WriteError],
// or an [attest.Fault] for a reply that does not match its request.
func Fetch(ctx context.Context, source Source, dir string, request Request) (*Fetched, error) {
	request.Full = request.Full || request.Evidence
	f := fetcher{source: source, dir: dir, request: request}
	if f.index = resumable(dir, request); f.index != nil {
		got, err := f.fetchChains(ctx)
		if err == nil {
			got.Resumed = true
		}
		if !isFault(err) { // otherwise the index is from another cluster, or from before a restore
			return got, err
		}
	}
	if err := f.fetchIndex(ctx); err != nil {
		return nil, err
	}
	return f.fetchChains(ctx)
}

type fetcher struct {
	source  Source
	dir     string
	request Request
	index   *attestindex.Index
}

func (f *fetcher) fetchIndex(ctx context.Context) error {
	nonce, asked := rand.Text(), f.request.Asked
	if f.request.Full {
		nonce = fullPrefix + nonce
	}
	reply, err := f.source.GetAttestationIndex(ctx, &donav1.AttestationIndexRequest{FromUnix: asked.FromUnix, ToUnix: asked.ToUnix, Nonce: nonce, WithTotals: true})
	if err != nil {
		return err
	}
	if f.index, err = ParseIndex(reply.GetIndexJson()); err != nil {
		return err
	}
	if f.index.Nonce != nonce || f.index.Asked != asked {
		return &attest.Fault{Cause: "the index's nonce or period does not match the request; it may be a replay"}
	}
	if err := begin(f.dir, f.request, map[string][]byte{
		IndexFile: reply.GetIndexJson(), SignatureFile: reply.GetSignature(),
		signerFile: reply.GetSignerPublicKeyPem(), attest.NonceFile: []byte(nonce + "\n"),
	}); err != nil {
		return &WriteError{err}
	}
	return nil
}

func (f *fetcher) fetchChains(ctx context.Context) (*Fetched, error) {
	x := f.index
	got := &Fetched{Dir: f.dir, Nonce: x.Nonce, KeyID: x.KeyID, IssuedMS: x.IssuedMS}
	p := newPlan(x)
	got.Chains = make([]FetchedChain, len(p.chains))
	for i, c := range p.chains {
		got.Chains[i] = FetchedChain{Service: c.Name, Nonce: x.Nonce, KeyID: x.KeyID}
	}
	if p.totals != nil {
		if err := f.fetchTotals(ctx, p, &got.Chains[len(p.chains)-1]); err != nil {
			return nil, err
		}
	}
	if err := f.fetchServices(ctx, p, got.Chains); err != nil {
		return nil, err
	}
	for _, chain := range got.Chains {
		got.Reports += chain.Reports
		got.Entries += chain.Entries
	}
	if err := os.Remove(filepath.Join(f.dir, unfinishedFile)); err != nil {
		return nil, &WriteError{err}
	}
	return got, nil
}

// fetchServices fetches every chain but the totals, in groups that share their calls.
func (f *fetcher) fetchServices(ctx context.Context, p *plan, got []FetchedChain) error {
	var done atomic.Int64
	n := len(p.chains)
	groups := max(fetchWorkers, 1+n/limits.MoreItems)
	return each(groups, fetchWorkers, func(group int) error {
		first, end := n*group/groups, n*(group+1)/groups
		return inBatches(ctx, f.source, end-first, func(i int, get getReport) error {
			if c := p.chains[first+i]; c != p.totals {
				if err := f.fetchChain(ctx, get, c, &got[first+i]); err != nil {
					return err
				}
			}
			if f.request.Progress != nil {
				f.request.Progress(int(done.Add(1)), n)
			}
			return nil
		})
	})
}

func (f *fetcher) fetchTotals(ctx context.Context, p *plan, got *FetchedChain) error {
	_, err := f.fetchPart(ctx, f.source.GetAttestation, p.totals, p.totals.whole(), got, func(r *attest.Report) error {
		if err := r.Complete(); err != nil { // entries must be well-formed to be read
			return err
		}
		return p.addTotals(r, func(*chainPlan, *total) {})
	})
	return err
}

func (f *fetcher) fetchChain(ctx context.Context, get getReport, c *chainPlan, got *FetchedChain) error {
	if c.needsWhole() {
		if _, err := f.fetchPart(ctx, get, c, c.whole(), got, nil); err != nil {
			return err
		}
	}
	extra := FetchedChain{} // a full set has these entries twice, and counts them once
	if f.request.Full {
		got = &extra
	}
	for _, part := range c.minutes() {
		last, err := f.fetchPart(ctx, get, c, part, got, nil)
		if err != nil || part.endsPeriod(last) {
			return err
		}
	}
	return nil
}

// fetchPart returns the last report. onReport may be nil.
func (f *fetcher) fetchPart(ctx context.Context, get getReport, c *chainPlan, part part, got *FetchedChain, onReport func(*attest.Report) error) (*attest.Report, error) {
	if got.Dir == "" {
		got.Dir = part.folder
	}
	d := download{
		get: get, dir: filepath.Join(f.dir, part.folder), through: part.through, got: got,
		request: &donav1.AttestationRequest{
			Service: c.Name, FromUnix: part.asked.FromUnix, ToUnix: part.asked.ToUnix, Nonce: f.index.Nonce,
			MaxEntries: f.request.MaxEntries, IncludeEvidence: f.request.Evidence && part.whole,
		},
		compress: !part.whole || c.Name == attest.TotalsChain && !f.request.Full,
		onReport: func(r *attest.Report) error {
			if r.KeyID != f.index.KeyID {
				return &attest.Fault{Chain: c.Name, Cause: fmt.Sprintf("the report's signer is %.80s, but the index's is %.80s", r.KeyID, f.index.KeyID)}
			}
			if err := c.checkHead(r); err != nil || onReport == nil {
				return err
			}
			return onReport(r)
		},
	}
	return d.run(ctx)
}
