package audit

import (
	"bytes"
	"context"
	"io"
	"maps"
	"path"
	"slices"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/sdk/attest"
)

// CheckFiles verifies a copy of an archive, whose names are segments/CHAIN/FILE, against
// st. If st is nil, it verifies each file by itself and warns about gaps between them.
func CheckFiles(ctx context.Context, st store.Store, names []string, open func(name string) (io.ReadCloser, error)) (f Findings, err error) {
	chains := map[string]listing{}
	for _, name := range names {
		if s, ok := parseFileName(path.Base(name)); ok {
			chain := path.Base(path.Dir(name))
			if chains[chain] == nil {
				chains[chain] = listing{}
			}
			chains[chain][path.Base(name)] = s
		}
	}
	reader := func(chain string) func(string) ([]byte, error) {
		return func(name string) ([]byte, error) {
			if err := ctx.Err(); err != nil {
				return nil, err
			}
			file, err := open(SegmentFolder(chain) + "/" + name)
			if err != nil {
				return nil, err
			}
			defer func() { _ = file.Close() }()
			return io.ReadAll(io.LimitReader(file, MaxFileBytes))
		}
	}
	if st == nil {
		for _, chain := range slices.Sorted(maps.Keys(chains)) {
			f.checkWithoutStore(chain, chains[chain], reader(chain))
		}
		return f, ctx.Err()
	}
	// The catalog's hashes authenticate the files, so the trust domain is not needed.
	r := NewRetention(RetainOptions{Store: st, Log: New("")})
	if err := r.eachCatalog(ctx, &f, func(chain string, c catalog) {
		for _, s := range c.segments {
			if s.uncataloged {
				f.checkUncataloged(chain, s, chains[chain], reader(chain))
			} else {
				f.checkSegment(chain, s, reader(chain))
			}
		}
	}); err != nil {
		return f, err
	}
	return f, ctx.Err()
}

func (f *Findings) checkWithoutStore(chain string, files listing, read func(string) ([]byte, error)) {
	firstOf := files.firstOf()
	var previous segment
	for _, last := range slices.Sorted(maps.Keys(firstOf)) {
		s := segment{first: firstOf[last], last: last}
		c, err := readEntries(chain, s, read)
		if _, exists := files[s.file(attest.EvidenceSuffix)]; exists && err == nil {
			var packed []byte
			if packed, err = read(s.file(attest.EvidenceSuffix)); err == nil {
				err = attest.ReadEvidenceArchive(bytes.NewReader(packed), func(string, []byte) {})
			}
		}
		if err != nil {
			f.problem("%s/%s is corrupt or unreadable: %v", SegmentFolder(chain), s.file(".*"), err)
		} else if previous.last != 0 && c.described.prev != previous.hash {
			f.warn("%s/%s does not continue %s: segments are missing, or predate a restore", SegmentFolder(chain), s.file(".*"), previous.file(".*"))
		}
		previous = c.described
	}
}
