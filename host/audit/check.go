package audit

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"time"
)

// maxFindings bounds each list of a Findings.
const maxFindings = 100

// Findings is the result of checking an archive.
type Findings struct {
	Problems []string // corrupt or missing segments
	Warnings []string // files and ranges that were not verified
}

func (f *Findings) problem(format string, args ...any) { addFinding(&f.Problems, format, args...) }
func (f *Findings) warn(format string, args ...any)    { addFinding(&f.Warnings, format, args...) }

func addFinding(list *[]string, format string, args ...any) {
	if len(*list) < maxFindings {
		*list = append(*list, strings.ToValidUTF8("audit archive: "+fmt.Sprintf(format, args...), "?"))
	}
}

// verifications remembers when each local segment was last read, and which failed.
type verifications struct {
	mu     sync.Mutex
	passed map[string]map[uint64]time.Time // by chain and last entry; zero after a failure
}

func (v *verifications) record(chain string, s segment, intact bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.passed == nil {
		v.passed = map[string]map[uint64]time.Time{}
	}
	if v.passed[chain] == nil {
		v.passed[chain] = map[uint64]time.Time{}
	}
	if v.passed[chain][s.last] = (time.Time{}); intact {
		v.passed[chain][s.last] = time.Now()
	}
}

func (v *verifications) last(chain string, s segment) (passed time.Time, failed bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	passed, read := v.passed[chain][s.last]
	return passed, read && passed.IsZero()
}

func (v *verifications) forget(chain string, through uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	maps.DeleteFunc(v.passed[chain], func(last uint64, _ time.Time) bool { return last <= through })
}

// checkItem is a segment that a check has to read.
type checkItem struct {
	segment
	chain    string
	passed   time.Time
	unusable bool // missing, or known to be corrupt
}

// Check verifies this host's archive against the store, and replaces corrupt or missing
// segments with copies from other hosts. It reads files for about budget, least recently
// verified first, and only checks that the others exist.
func (r *Retention) Check(ctx context.Context, budget time.Duration) (f Findings, err error) {
	items, err := r.checkItems(ctx, &f)
	if err != nil {
		return f, err
	}
	slices.SortStableFunc(items, func(a, b checkItem) int { return a.passed.Compare(b.passed) })
	reading, cancel := context.WithTimeout(ctx, budget)
	defer cancel()
	unread := 0
	for _, item := range items {
		if len(f.Problems) == maxFindings || reading.Err() != nil && !item.unusable {
			unread++
		} else if _, failure := r.load(reading, item.chain, item.segment); failure != nil {
			c, err := r.catalog(ctx, item.chain)
			if err != nil {
				return f, err
			}
			if item.last > c.expired.Seq() { // not deleted meanwhile
				f.problem("corrupt or missing segment: %v", failure)
				r.o.Alarm("sync", failure)
				r.resync.Store(true)
			}
		}
	}
	if unread > 0 {
		f.warn("%d of %d segments were not read within the check's limits; run dona store check to continue, or check a backup with --file", unread, len(items))
	}
	unlisted, err := r.Unlisted(ctx, "")
	f.Warnings = append(f.Warnings, unlisted...)
	return f, err
}

func (r *Retention) checkItems(ctx context.Context, f *Findings) (items []checkItem, err error) {
	err = r.eachCatalog(ctx, f, func(chain string, c catalog) {
		files, _ := r.dir(chain).list() // reading the segments reports the error
		for _, s := range c.segments {
			if s.uncataloged {
				f.checkUncataloged(chain, s, files, r.dir(chain).read)
				continue
			}
			item := checkItem{segment: s, chain: chain, unusable: true}
			if files.has(s) {
				item.passed, item.unusable = r.verified.last(chain, s)
			}
			items = append(items, item)
		}
	})
	return items, err
}

func (r *Retention) eachCatalog(ctx context.Context, f *Findings, fn func(chain string, c catalog)) error {
	chains, _, err := r.measure(ctx)
	for _, chain := range chains {
		if chain.archived == 0 {
			continue
		}
		if c, err := r.catalog(ctx, chain.name); storeFailure(err) {
			return err
		} else if err != nil {
			f.problem("chain %s: %v", chain.name, err)
		} else {
			fn(chain.name, c)
		}
	}
	return err
}

// checkSegment returns the segment as its file describes it, if the file is intact.
func (f *Findings) checkSegment(chain string, s segment, read func(string) ([]byte, error)) (found segment, intact bool) {
	c, err := readSegment(chain, s, read)
	if errors.Is(err, fs.ErrNotExist) {
		f.problem("%s/%s is missing", SegmentFolder(chain), s.file(".*"))
	} else if err != nil {
		f.problem("%s/%s is corrupt or unreadable: %v", SegmentFolder(chain), s.file(".*"), err)
	}
	return c.described, err == nil
}

// checkUncataloged only warns about missing files: earlier versions kept them on one
// host, and their operators had to move them away to free space.
func (f *Findings) checkUncataloged(chain string, gap segment, files listing, read func(string) ([]byte, error)) {
	firstOf := files.firstOf()
	for firstOf[gap.last] >= gap.first {
		s, intact := f.checkSegment(chain, segment{first: firstOf[gap.last], last: gap.last, hash: gap.hash}, read)
		if !intact {
			return
		}
		gap.last, gap.hash = s.first-1, s.prev
	}
	if gap.last >= gap.first {
		f.warn("entries %d to %d, archived by an earlier version, are not in %s", gap.first, gap.last, SegmentFolder(chain))
	}
}

// Unlisted describes the local files of a chain, or of all chains if it is empty, that
// the store does not list. Nothing deletes them.
func (r *Retention) Unlisted(ctx context.Context, only string) ([]string, error) {
	names := ArchiveFiles(r.o.Dir)
	r.files.Lock() // waits for the trim that follows a new file
	chains, _, err := r.measure(ctx)
	r.files.Unlock()
	if err != nil {
		return nil, err
	}
	archived, unlisted := map[string]uint64{}, map[string][]string{}
	for _, c := range chains {
		archived[c.name] = c.archived
	}
	for _, name := range names {
		chain := path.Base(path.Dir(name))
		original, _, aside := strings.Cut(path.Base(name), ".aside-")
		if s, ok := parseFileName(original); ok && (aside || s.last > archived[chain]) && (only == "" || only == chain) {
			unlisted[chain] = append(unlisted[chain], name)
		}
	}
	var f Findings
	for _, chain := range slices.Sorted(maps.Keys(unlisted)) {
		which := unlisted[chain][0]
		if more := len(unlisted[chain]) - 1; more > 0 {
			which += fmt.Sprintf(" and %d more in that directory", more)
		}
		f.warn("the store does not list %s; such files may be the only copy of history lost in a restore, so move or delete them yourself", which)
	}
	return f.Warnings, nil
}

// ArchiveFiles lists the files of a data directory's archive as segments/CHAIN/FILE.
func ArchiveFiles(dataDir string) []string {
	names, _ := fs.Glob(os.DirFS(dataDir), SegmentFolder("*")+"/*") // the pattern is valid
	return names
}
