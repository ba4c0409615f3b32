package audit

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/sdk/attest"
)

// A Peer is another host of the store.
type Peer struct {
	ID, Address string
	// Read returns a file of its archive, or fs.ErrNotExist.
	Read func(ctx context.Context, chain, name string) ([]byte, error)
}

const (
	resyncEvery = time.Hour       // for chains that did not change
	scrubTime   = 5 * time.Second // spent verifying files in each such period
	// maxSyncFailures bounds the work that lost segments cause in each pass over a chain.
	maxSyncFailures = 16
)

// RunSync keeps this host's archive complete until ctx ends. It copies segments from
// other hosts, catalogs those of earlier versions and deletes expired ones. It also
// verifies the files in turn.
func (r *Retention) RunSync(ctx context.Context) error {
	changed := r.o.Store.Watch(ctx, catalogPrefix) // also fires periodically
	synced, scrubbed := map[string]chainSize{}, time.Time{}
	for open := true; open; _, open = <-changed {
		if time.Since(scrubbed) > resyncEvery {
			_, _ = r.Check(ctx, scrubTime) // sync retries and reports what fails
			synced, scrubbed = map[string]chainSize{}, time.Now()
		}
		if r.resync.Swap(false) {
			clear(synced)
		}
		r.alarm("sync", r.sync(ctx, synced))
		if backoff.Sleep(ctx, time.Second) != nil {
			return nil //nolint:nilerr // a shutdown is not a failure
		}
	}
	return nil
}

// Sync is one pass of RunSync.
func (r *Retention) Sync(ctx context.Context) error { return r.sync(ctx, map[string]chainSize{}) }

func (r *Retention) sync(ctx context.Context, synced map[string]chainSize) error {
	chains, _, failed := r.measure(ctx)
	for _, c := range chains {
		if was := synced[c.name]; was.archived == c.archived && was.catalog == c.catalog {
			continue
		}
		if err := r.syncChain(ctx, c.name); storeFailure(err) {
			return err
		} else if err != nil {
			failed = cmp.Or(failed, err)
			continue
		}
		synced[c.name] = c
	}
	return failed
}

func (r *Retention) catalog(ctx context.Context, chain string) (c catalog, err error) {
	err = r.o.Store.View(ctx, func(tx store.ReadTx) (err error) { c, err = r.o.Log.catalog(tx, chain); return err })
	return c, err
}

func (r *Retention) syncChain(ctx context.Context, chain string) error {
	c, err := r.catalog(ctx, chain)
	if err != nil {
		return err
	}
	r.verified.forget(chain, c.expired.Seq())
	if err := r.removeExpired(chain, c.expired.Seq()); err != nil {
		return err
	}
	files, err := r.dir(chain).list()
	if err != nil {
		return err
	}
	var failures []error
	for _, s := range slices.Backward(c.segments) {
		var err error
		if s.uncataloged {
			_, err = r.adopt(ctx, chain, s, files)
		} else if _, failed := r.verified.last(chain, s); failed || !files.has(s) {
			_, err = r.load(ctx, chain, s)
		}
		if err != nil {
			if failures = append(failures, err); len(failures) == maxSyncFailures {
				break
			}
		}
	}
	return cmp.Or(failures...)
}

// load reads a segment. If this host has no intact copy, it makes one from a peer's.
func (r *Retention) load(ctx context.Context, chain string, s segment) (c contents, err error) {
	defer func() { r.verified.record(chain, s, err == nil) }()
	c, err = readSegment(chain, s, r.dir(chain).read)
	if err == nil {
		return c, nil
	}
	var tried []string
	note := func(where string, err error) {
		if errors.Is(err, fs.ErrNotExist) {
			err = errors.New("file not found")
		}
		tried = append(tried, where+": "+err.Error())
	}
	note("this host", err)
	var peers []Peer
	if r.o.Peers != nil {
		if peers, err = r.o.Peers(ctx); err != nil {
			note("other hosts", err)
		}
	}
	if origin := slices.IndexFunc(peers, func(p Peer) bool { return p.ID == s.host }); origin > 0 {
		peers[0], peers[origin] = peers[origin], peers[0]
	}
	for _, p := range peers {
		if c, err = readSegment(chain, s, func(name string) ([]byte, error) { return p.Read(ctx, chain, name) }); err == nil {
			return c, r.keepCopy(chain, s, c)
		}
		note("host "+p.ID+" at "+p.Address, err)
	}
	return c, fmt.Errorf("entries %d to %d are in %s/%s, archived by host %s (%s)",
		s.first, s.last, SegmentFolder(chain), s.file(".*"), s.host, strings.Join(tried, "; "))
}

func (r *Retention) keepCopy(chain string, s segment, c contents) error {
	r.files.Lock()
	defer r.files.Unlock()
	if _, err := readSegment(chain, s, r.dir(chain).read); err == nil {
		return nil // copied concurrently
	}
	return r.dir(chain).write(s, c, s.last)
}

// adopt catalogs the local files of an uncataloged range and returns their segments,
// oldest first. It works backwards, because each file is authenticated by the next.
func (r *Retention) adopt(ctx context.Context, chain string, gap segment, files listing) (adopted []segment, err error) {
	firstOf := files.firstOf()
	for firstOf[gap.last] >= gap.first {
		file := segment{first: firstOf[gap.last], last: gap.last, hash: gap.hash}
		s, err := r.adoptFile(ctx, chain, file)
		if err != nil {
			return adopted, fmt.Errorf("%s/%s: %w", SegmentFolder(chain), file.file(plainSuffix), err)
		}
		adopted = slices.Insert(adopted, 0, s)
		gap.last, gap.hash = s.first-1, s.prev
	}
	return adopted, nil
}

func (r *Retention) adoptFile(ctx context.Context, chain string, file segment) (s segment, err error) {
	c, err := readSegment(chain, file, r.dir(chain).read)
	if err != nil {
		return s, err
	}
	s = c.described
	// The store keeps this evidence: ranges that are still uncataloged may share it.
	evidence, err := storedEvidence(ctx, r.o.Store, chain, evidenceNames(c.lines))
	if err != nil {
		return s, err
	}
	if packed, err := r.dir(chain).read(s.file(attest.EvidenceSuffix)); err == nil { // its catalog row was lost
		if err := attest.ReadEvidenceArchive(bytes.NewReader(packed), func(name string, data []byte) { evidence[name] = data }); err != nil {
			return s, err
		}
	}
	s.host, s.evidence = r.o.HostID, len(evidence)
	if err := r.dir(chain).writeEvidence(s, evidence); err != nil {
		return s, err
	}
	// If a fault loses this write, the next pass repeats it.
	return s, r.o.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
		if _, err := tx.Get(catalogKey(chain)); err != nil {
			return err
		}
		listed, err := tx.Scan(catalogKey(chain), s.last, s.last, 0)
		if err != nil || slices.ContainsFunc(listed, func(e store.Entry) bool { _, valid := parseMember(e); return valid }) {
			return err
		}
		return s.save(tx, chain)
	})
}
