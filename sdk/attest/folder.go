package attest

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/klauspost/compress/gzip"
)

// NonceFile is the file in which the client that fetched a directory of reports saved its
// nonce. It shows that the reports are fresh only if you fetched them yourself.
const NonceFile = "nonce"

// maxPages bounds a folder.
const maxPages = 1 << 20

// PageName returns the file names of the n-th report and its signature, counting from 1:
// report.json and report.sig, then report-2.json and report-2.sig, and so on.
func PageName(n int) (report, signature string) {
	base := "report"
	if n > 1 {
		base = fmt.Sprintf("report-%d", n)
	}
	return base + ".json", base + ".sig"
}

// MaxReportBytes is the size limit for a report file. Hosts produce at most 4 MiB.
const MaxReportBytes = 16 << 20

// maxSmallFile bounds a signature or nonce file.
const maxSmallFile = 64 << 10

// readFile reads a regular file. One that exceeds limit is a [*Fault].
func readFile(dir fs.FS, name string, limit int64) ([]byte, error) {
	info, err := fs.Stat(dir, name)
	switch {
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular(): // opening a FIFO would block
		return nil, fmt.Errorf("%s is not a regular file", name)
	case info.Size() > limit:
		return nil, &Fault{Page: name, Cause: fmt.Sprintf("the file has %d bytes; the limit is %d", info.Size(), limit)}
	}
	f, err := dir.Open(name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	data := make([]byte, info.Size())
	if _, err := io.ReadFull(f, data); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return data, nil
}

// GzipSuffix follows the name of a report that is compressed. The signature covers the report
// without compression.
const GzipSuffix = ".gz"

// ReadPage reads the n-th report of a directory, counting from 1. It may be compressed.
func ReadPage(dir fs.FS, n int) (p Page, err error) {
	var signature string
	p.Name, signature = PageName(n)
	if p.Report, err = readReport(dir, p.Name); err == nil {
		p.Signature, err = readFile(dir, signature, maxSmallFile)
	}
	return p, err
}

func readReport(dir fs.FS, name string) ([]byte, error) {
	report, plainErr := readFile(dir, name, MaxReportBytes)
	if !errors.Is(plainErr, fs.ErrNotExist) {
		return report, plainErr
	}
	packed, err := readFile(dir, name+GzipSuffix, MaxReportBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, plainErr
	}
	if err != nil {
		return nil, err
	}
	if report, err = gunzip(packed); err != nil {
		return nil, &Fault{Page: name + GzipSuffix, Cause: "cannot be decompressed: " + err.Error()}
	}
	return report, nil
}

func gunzip(packed []byte) ([]byte, error) {
	z, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		return nil, err
	}
	size := binary.LittleEndian.Uint32(packed[len(packed)-4:]) // the trailer declares it
	report := bytes.NewBuffer(make([]byte, 0, min(size, MaxReportBytes)+bytes.MinRead))
	n, err := report.ReadFrom(io.LimitReader(z, MaxReportBytes+1))
	if n > MaxReportBytes {
		return nil, fmt.Errorf("the report exceeds %d bytes", MaxReportBytes)
	}
	return report.Bytes(), err
}

// ReadNonce returns the nonce of a directory of reports, or nil if it has none.
func ReadNonce(dir fs.FS) (*string, error) {
	text, err := readFile(dir, NonceFile, maxSmallFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return new(strings.TrimSuffix(string(text), "\n")), nil
}

func eachPage(dir fs.FS, fn func(Page) error) error {
	for n := 1; n <= maxPages; n++ {
		p, err := ReadPage(dir, n)
		if errors.Is(err, fs.ErrNotExist) && p.Report == nil && n > 1 {
			break
		}
		if err != nil {
			return err
		}
		if err := fn(p); err != nil {
			return err
		}
	}
	return nil
}

// ReadPages loads all reports of a directory into memory, in order. nonce is nil if the
// directory has none. Use [VerifyDir] for attestations of any size.
func ReadPages(dir fs.FS) (pages []Page, nonce *string, err error) {
	if err := eachPage(dir, func(p Page) error { pages = append(pages, p); return nil }); err != nil {
		return nil, nil, err
	}
	if nonce, err = ReadNonce(dir); err != nil {
		return nil, nil, err
	}
	return pages, nonce, nil
}

// VerifyDir is [Verify] for the reports of a directory, which it reads one at a time. It
// also checks the files in [EvidenceDir] against the entries that refer to them. An
// error is a [*Fault], or the file system's.
func VerifyDir(dir fs.FS, o Options) (*Result, error) {
	v, evidence := verifier{o: o, decisions: newDecisions()}, evidenceCheck{dir: dir}
	if err := eachPage(dir, func(p Page) error {
		if err := v.add(p); err != nil {
			return err
		}
		return evidence.report(v.last)
	}); err != nil {
		return nil, err
	}
	r, err := v.finish()
	if err == nil {
		evidence.describe(r)
	}
	return r, err
}
