package audit

import (
	"archive/tar"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/klauspost/compress/gzip"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/internal/text/atomicfile"
	"github.com/dodona-project/dodona/sdk/attest"
)

const (
	plainSuffix      = ".ndjson" // written by earlier versions
	compressedSuffix = ".ndjson.gz"
	// MaxFileBytes bounds an archive file that a host reads, and its decompressed entries.
	MaxFileBytes = 64 << 20
	chunkBytes   = 1 << 20
)

var fileName = regexp.MustCompile(`^([0-9]{1,18})-([0-9]{1,18})\.(ndjson|ndjson\.gz|evidence\.tar\.gz)$`)

func (s segment) file(suffix string) string { return fmt.Sprintf("%d-%d%s", s.first, s.last, suffix) }

// contents is what the files of a segment hold.
type contents struct {
	lines    [][]byte
	evidence map[string][]byte // by hash

	described segment // set when the files are read
}

// readEntries reads a segment's entries and checks that they are a chain with its range.
func readEntries(chain string, s segment, read func(name string) ([]byte, error)) (c contents, err error) {
	text, err := read(s.file(compressedSuffix))
	if err == nil {
		text, err = decompress(text)
	} else if errors.Is(err, fs.ErrNotExist) {
		text, err = read(s.file(plainSuffix))
	}
	if err != nil {
		return c, err
	}
	c.lines = bytes.SplitN(bytes.TrimSuffix(text, []byte("\n")), []byte("\n"), int(s.last-s.first+1))
	if c.described, err = describe(chain, c.lines); err == nil && (c.described.first != s.first || c.described.last != s.last) {
		err = fmt.Errorf("the file contains entries %d to %d", c.described.first, c.described.last)
	}
	return c, err
}

// readSegment reads a segment's files and checks them against the catalog's hash.
func readSegment(chain string, s segment, read func(name string) ([]byte, error)) (c contents, err error) {
	if c, err = readEntries(chain, s, read); err != nil {
		return c, err
	}
	if c.described.hash != s.hash {
		return c, errors.New("the file does not match the hash in the store")
	}
	if s.evidence == 0 {
		return c, nil
	}
	packed, err := read(s.file(attest.EvidenceSuffix))
	if err != nil {
		return c, err
	}
	c.evidence = map[string][]byte{}
	wanted := evidenceNames(c.lines)
	err = attest.ReadEvidenceArchive(bytes.NewReader(packed), func(name string, data []byte) {
		if _, found := slices.BinarySearch(wanted, name); found {
			c.evidence[name] = data
		}
	})
	if err == nil && len(c.evidence) < s.evidence {
		err = fmt.Errorf("the evidence archive has %d of %d items", len(c.evidence), s.evidence)
	}
	return c, err
}

func decompress(data []byte) ([]byte, error) {
	r, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	// The file ends with the size of its contents, which saves growing the buffer.
	size := min(binary.LittleEndian.Uint32(data[len(data)-4:]), 2*segmentBytes)
	text := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
	_, err = text.ReadFrom(io.LimitReader(r, MaxFileBytes))
	return text.Bytes(), err
}

// archiveDir is the directory of one chain's segments.
type archiveDir string

func (r *Retention) dir(chain string) archiveDir {
	return archiveDir(filepath.Join(r.o.Dir, filepath.FromSlash(SegmentFolder(chain))))
}

func (d archiveDir) path(name string) string { return filepath.Join(string(d), name) }

func (d archiveDir) read(name string) ([]byte, error) { return d.readAt(name, 0, MaxFileBytes) }

func (d archiveDir) readAt(name string, offset, limit int64) ([]byte, error) {
	f, err := os.Open(d.path(name))
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	return io.ReadAll(io.NewSectionReader(f, offset, limit))
}

// ReadFile returns up to 1 MiB of a file in this host's archive.
func (r *Retention) ReadFile(chain, name string, offset uint32) (data []byte, more bool, err error) {
	if err := checkChain("chain", chain); err != nil {
		return nil, false, err
	}
	if !fileName.MatchString(name) {
		return nil, false, refusal.Field("name", "must be a segment file name, such as 1-5000.ndjson.gz")
	}
	data, err = r.dir(chain).readAt(name, int64(offset), chunkBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, false, refusal.New(refusal.NotFound, "%s/%s is not on this host", SegmentFolder(chain), name)
	}
	return data, len(data) == chunkBytes, err
}

// listing maps the archive files of a directory to the ranges in their names.
type listing map[string]segment

func (d archiveDir) list() (listing, error) {
	entries, err := os.ReadDir(string(d))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	files := listing{}
	for _, e := range entries {
		if s, ok := parseFileName(e.Name()); ok {
			files[e.Name()] = s
		}
	}
	return files, nil
}

func parseFileName(name string) (s segment, ok bool) {
	if m := fileName.FindStringSubmatch(name); m != nil {
		s.first, _ = strconv.ParseUint(m[1], 10, 64)
		s.last, _ = strconv.ParseUint(m[2], 10, 64)
	}
	return s, 0 < s.first && s.first <= s.last
}

// firstOf maps the last entry of each file to its first.
func (l listing) firstOf() map[uint64]uint64 {
	first := map[uint64]uint64{}
	for _, f := range l {
		first[f.last] = f.first
	}
	return first
}

func (l listing) has(s segment) bool {
	exists := func(suffix string) bool { return l[s.file(suffix)].last != 0 }
	return !s.uncataloged && (exists(compressedSuffix) || exists(plainSuffix)) && (s.evidence == 0 || exists(attest.EvidenceSuffix))
}

// write stores a segment durably. Files with entries from s.first to replaceThrough are
// renamed, not deleted: after a restore they may be the only copy of a lost history.
func (d archiveDir) write(s segment, c contents, replaceThrough uint64) error {
	files, err := d.list()
	if err != nil {
		return err
	}
	for name, f := range files {
		if f.last >= s.first && f.first <= replaceThrough {
			if err := os.Rename(d.path(name), d.path(fmt.Sprintf("%s.aside-%d", name, time.Now().UnixMilli()))); err != nil {
				return err
			}
		}
	}
	if err = d.writeEvidence(s, c.evidence); err == nil {
		err = d.writeCompressed(s.file(compressedSuffix), func(w io.Writer) error {
			_, err := w.Write(append(bytes.Join(c.lines, []byte("\n")), '\n'))
			return err
		})
	}
	if err != nil {
		d.discard(s)
	}
	return err
}

// discard removes files that write has just created.
func (d archiveDir) discard(s segment) {
	_ = os.Remove(d.path(s.file(compressedSuffix)))
	_ = os.Remove(d.path(s.file(attest.EvidenceSuffix)))
}

func (d archiveDir) writeEvidence(s segment, evidence map[string][]byte) error {
	if len(evidence) == 0 {
		return nil
	}
	return d.writeCompressed(s.file(attest.EvidenceSuffix), func(w io.Writer) error {
		archive := tar.NewWriter(w)
		for _, name := range slices.Sorted(maps.Keys(evidence)) {
			if err := archive.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(evidence[name])), ModTime: time.Unix(s.maxMS/1000, 0)}); err != nil {
				return err
			}
			if _, err := archive.Write(evidence[name]); err != nil {
				return err
			}
		}
		return archive.Close()
	})
}

// writeCompressed creates a gzip file atomically and syncs every directory that may be new.
func (d archiveDir) writeCompressed(name string, write func(io.Writer) error) error {
	var data bytes.Buffer
	zipped := gzip.NewWriter(&data)
	if err := errors.Join(write(zipped), zipped.Close(), os.MkdirAll(string(d), 0o700)); err != nil {
		return err
	}
	if err := atomicfile.Write(d.path(name), data.Bytes()); err != nil {
		return err
	}
	return errors.Join(syncDir(string(d)), syncDir(d.path("..")), syncDir(d.path("../..")))
}

func syncDir(name string) error {
	d, err := os.Open(name)
	if err != nil {
		return err
	}
	defer func() { _ = d.Close() }()
	if err := d.Sync(); err != nil && !errors.Is(err, fs.ErrInvalid) {
		return err
	}
	return nil
}

// removeThrough deletes the files that contain no entry after seq.
func (d archiveDir) removeThrough(seq uint64) error {
	files, err := d.list()
	for name, f := range files {
		if f.last <= seq {
			if removeErr := os.Remove(d.path(name)); removeErr != nil && !errors.Is(removeErr, fs.ErrNotExist) {
				err = removeErr
			}
		}
	}
	return err
}
