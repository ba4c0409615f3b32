// Package attestset fetches and verifies the records of a whole cluster for a period: a signed
// index, the daily totals, and the minutes for which totals do not suffice. It handles one report
// at a time, so a chain is never in memory. The CLI and the console call it.
package attestset

import (
	"cmp"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/sdk/attest"
)

// The files of a set.
const (
	IndexFile     = "index.json"
	SignatureFile = "index.sig"
	ChainsDir     = "chains"  // CHAIN has all of the period, and can be verified on its own
	MinutesDir    = "minutes" // CHAIN/SEQ has the period's part of one total, or of what follows the last
)

// Is reports whether dir has a set, or what is left of one, and not the reports of one chain.
func Is(dir string) bool {
	has := func(name string) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return err == nil
	}
	report, _ := attest.PageName(1)
	return !has(report) && slices.ContainsFunc([]string{IndexFile, SignatureFile, ChainsDir, MinutesDir}, has)
}

// ParseIndex decodes an index whose chains are safe to use as file names. An error is an
// [attest.Fault].
func ParseIndex(text []byte) (*attestindex.Index, error) {
	x, err := attestindex.Parse(text)
	if err != nil {
		return nil, &attest.Fault{Page: IndexFile, Cause: err.Error()}
	}
	if x.Totals != nil && x.Totals.Name != attest.TotalsChain {
		return nil, &attest.Fault{Page: IndexFile, Cause: "the chain of totals must be named " + attest.TotalsChain}
	}
	for _, chain := range x.Chains {
		if err := CheckChain(chain.Name); err != nil {
			return nil, &attest.Fault{Page: IndexFile, Cause: "the name of a chain " + err.Error()}
		}
	}
	return x, nil
}

// CheckChain validates the name of a chain.
func CheckChain(name string) error {
	if name == attest.HostChain || name == attest.PoolChain || name == attest.TotalsChain {
		return nil
	}
	return limits.Service(name)
}

// A Set is a directory whose index has been read, but not verified.
type Set struct {
	Index *attestindex.Index

	dir             string
	text, signature []byte
}

// Open reads the index. An error is an [attest.Fault], or the file system's.
func Open(dir string) (*Set, error) {
	if Unfinished(dir) {
		return nil, &attest.Fault{Page: unfinishedFile, Cause: "the fetch did not finish; repeat the same dona attest fetch command"}
	}
	return readIndex(dir)
}

func readIndex(dir string) (*Set, error) {
	text, textErr := readFile(dir, IndexFile)
	signature, signatureErr := readFile(dir, SignatureFile)
	if err := cmp.Or(textErr, signatureErr); err != nil {
		return nil, err
	}
	x, err := ParseIndex(text)
	return &Set{Index: x, dir: dir, text: text, signature: signature}, err
}

func readFile(dir, name string) ([]byte, error) {
	path := filepath.Join(dir, name)
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, &attest.Fault{Page: name, Cause: "the file is missing, so the set cannot be shown to be complete"}
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular(): // opening a FIFO would block
		return nil, fmt.Errorf("%s is not a regular file", name)
	case info.Size() > attest.MaxReportBytes:
		return nil, &attest.Fault{Page: name, Cause: fmt.Sprintf("the file has %d bytes; the limit is %d", info.Size(), attest.MaxReportBytes)}
	}
	return os.ReadFile(path)
}

func (s *Set) verifyIndex(key ed25519.PublicKey, nonce *string) error {
	bad := func(format string, args ...any) error {
		return &attest.Fault{Page: IndexFile, Cause: fmt.Sprintf(format, args...)}
	}
	switch id := attest.KeyID(key); {
	case s.Index.KeyID != id:
		return bad("the declared signer is %.80s, the pinned key is %s", s.Index.KeyID, id)
	case !ed25519.Verify(key, s.text, s.signature):
		return bad("the signature does not match the index and the pinned key: the index or its signature was modified")
	case nonce != nil && s.Index.Nonce != *nonce:
		return bad("the nonce is %.80q, expected %.80q: the index belongs to a different request", s.Index.Nonce, *nonce)
	}
	return nil
}

// checkListed rejects a directory that a reader could mistake for a verified part of the set.
func (s *Set) checkListed(p *plan) error {
	for _, folder := range []string{ChainsDir, MinutesDir} {
		found, err := os.ReadDir(filepath.Join(s.dir, folder))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		for _, entry := range found {
			if entry.IsDir() && p.byName[entry.Name()] == nil {
				return &attest.Fault{Page: folder + "/" + entry.Name(), Cause: "the signed index does not list this chain"}
			}
		}
	}
	return nil
}
