package attest

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// MaxLine is the maximum length of an entry in bytes.
const MaxLine = 64 << 10

// Segment returns the name of the file that contains entries first to last, within its chain's
// directory. A compressed segment also has the suffix .gz.
func Segment(first, last uint64) string { return fmt.Sprintf("%d-%d.ndjson", first, last) }

// Segments summarizes the verified segment files of one chain.
type Segments struct {
	Chain    string
	Files    int
	FirstSeq uint64
	LastSeq  uint64
	LastHash string // 64 hex digits; the oldest entry in the host's store links to it
	Genesis  bool   // entry 1 is present and was verified against the trust domain
}

type segment struct {
	name        string
	first, last uint64
}

// VerifySegments verifies the segment files and evidence archives in dir, which is one chain's
// directory or a parent of several. Each file must contain the entries that its name specifies,
// and each chain must be linked without gaps. Unless trustDomain is empty, entry 1 must link to
// the genesis hash. An error is a [*Fault] or a file system error.
func VerifySegments(dir fs.FS, trustDomain string) ([]Segments, error) {
	chains := map[string][]segment{}
	err := fs.WalkDir(dir, ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && strings.HasSuffix(name, EvidenceSuffix) {
			return verifyEvidenceArchive(dir, name)
		}
		if err != nil || d.IsDir() || path.Ext(strings.TrimSuffix(name, ".gz")) != ".ndjson" {
			return err
		}
		s, ok := parseSegment(name)
		if !ok {
			return &Fault{Page: name, Cause: "its name is not <first>-<last>.ndjson"}
		}
		chains[path.Dir(name)] = append(chains[path.Dir(name)], s)
		return nil
	})
	if err != nil {
		return nil, err
	}
	if len(chains) == 0 {
		return nil, &Fault{Cause: "no segment files found (<chain>/<first>-<last>.ndjson)"}
	}
	var out []Segments
	for folder, files := range chains {
		slices.SortFunc(files, func(a, b segment) int { return cmp.Or(cmp.Compare(a.first, b.first), cmp.Compare(a.last, b.last)) })
		r, err := verifyChain(dir, folder, files, trustDomain)
		if err != nil {
			return nil, err
		}
		out = append(out, r)
	}
	slices.SortFunc(out, func(a, b Segments) int { return cmp.Compare(a.Chain, b.Chain) })
	return out, nil
}

func parseSegment(name string) (s segment, ok bool) {
	plain := strings.TrimSuffix(path.Base(name), ".gz")
	base := strings.TrimSuffix(plain, ".ndjson")
	first, last, found := strings.Cut(base, "-")
	a, err1 := strconv.ParseUint(first, 10, 64)
	b, err2 := strconv.ParseUint(last, 10, 64)
	s = segment{name, a, b}
	return s, found && err1 == nil && err2 == nil && a >= 1 && a <= b && plain == Segment(a, b)
}

func verifyChain(dir fs.FS, folder string, files []segment, trustDomain string) (Segments, error) {
	var chain *Chain
	out := Segments{Files: len(files)}
	for _, s := range files {
		if chain != nil && s.first != chain.Seq()+1 {
			return out, &Fault{Page: s.name, Chain: out.Chain, Seq: chain.Seq() + 1, Cause: fmt.Sprintf("is missing or duplicated: the previous file ends at entry %d", chain.Seq())}
		}
		if err := eachLine(dir, s.name, func(raw []byte) error {
			if chain == nil {
				l, err := parseLine(raw)
				if err != nil {
					return &Fault{Seq: s.first, Cause: err.Error()}
				}
				out.Chain, out.FirstSeq = l.plain(l.service), s.first
				if folder != "." && path.Base(folder) != out.Chain {
					return &Fault{Chain: out.Chain, Seq: s.first, Cause: fmt.Sprintf("belongs to the chain %.64q, but is in directory %.64q", out.Chain, path.Base(folder))}
				}
				chain = ChainAfter(out.Chain, s.first-1, [32]byte(must(hex.DecodeString(string(l.prev)))))
				if s.first == 1 && trustDomain != "" {
					chain, out.Genesis = NewChain(trustDomain, out.Chain), true
				}
			}
			if chain.Seq() == s.last {
				return &Fault{Chain: out.Chain, Seq: s.last, Cause: "is the last entry according to the file name, but another follows"}
			}
			return chain.Add(raw)
		}); err != nil {
			var f *Fault
			if errors.As(err, &f) {
				f.Page = s.name
			}
			return out, err
		}
		if chain == nil || chain.Seq() != s.last {
			seq := s.first
			if chain != nil {
				seq = chain.Seq() + 1
			}
			return out, &Fault{Page: s.name, Chain: out.Chain, Seq: seq, Cause: fmt.Sprintf("is missing: the file name specifies entries up to %d", s.last)}
		}
	}
	hash := chain.Hash()
	out.LastSeq, out.LastHash = chain.Seq(), hex.EncodeToString(hash[:])
	return out, nil
}

// must is for what was checked when it was parsed.
func must(b []byte, err error) []byte {
	if err != nil {
		panic("attest: " + err.Error())
	}
	return b
}

// eachLine calls fn with each line of a file, which must end with a line break.
func eachLine(dir fs.FS, name string, fn func(raw []byte) error) error {
	f, err := dir.Open(name)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	var text io.Reader = f
	compressed := path.Ext(name) == ".gz"
	if compressed {
		if text, err = gzip.NewReader(f); err != nil {
			return &Fault{Cause: "cannot decompress: " + err.Error()}
		}
	}
	in := bufio.NewReaderSize(text, MaxLine+1)
	for {
		raw, err := in.ReadSlice('\n')
		switch {
		case errors.Is(err, io.EOF) && len(raw) == 0:
			return nil
		case errors.Is(err, io.EOF):
			return &Fault{Cause: "the last line is truncated: it has no line break"}
		case errors.Is(err, bufio.ErrBufferFull):
			return &Fault{Cause: fmt.Sprintf("a line has more than %d bytes", MaxLine)}
		case err != nil && compressed:
			return &Fault{Cause: "cannot decompress: " + err.Error()}
		case err != nil:
			return err
		}
		if err := fn(raw[:len(raw)-1]); err != nil {
			return err
		}
	}
}

func verifyEvidenceArchive(dir fs.FS, name string) error {
	f, err := dir.Open(name)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if err := ReadEvidenceArchive(f, func(string, []byte) {}); err != nil {
		return &Fault{Page: name, Cause: "invalid evidence archive: " + err.Error()}
	}
	return nil
}
