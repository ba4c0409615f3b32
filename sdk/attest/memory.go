package attest

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/dodona-project/dodona/internal/text/atomicfile"
)

// Seen is a checkpoint: the newest verified head of a chain, with the issue time (Unix
// milliseconds) and nonce of the report that contained it.
type Seen struct {
	Head
	IssuedMS int64  `json:"issued_ms"`
	Nonce    string `json:"nonce"`
}

// A Memory is a checkpoint file. It stores each chain's newest verified head and each trust
// domain's signing key. The file has mode 0600 and is replaced atomically. A Memory is not safe
// for concurrent use, but processes can share the file, except on Windows, where it is not
// locked.
type Memory struct {
	path string
	data memoryFile
}

const memoryFormat = 1

type memoryFile struct {
	Format int           `json:"format"`
	Keys   []rememberKey `json:"keys"`
	Chains []rememberRow `json:"chains"`
}

type rememberKey struct {
	TrustDomain string `json:"trust_domain"`
	PEM         string `json:"pem"`
}

type rememberRow struct {
	TrustDomain string `json:"trust_domain"`
	Chain       string `json:"chain"`
	Seen
}

// OpenMemory loads a checkpoint file; a missing file is treated as empty. A file that is
// invalid or accessible to other users is an error and is left unchanged, because discarding a
// checkpoint could hide a rewritten log.
func OpenMemory(path string) (*Memory, error) {
	m := &Memory{path: path, data: memoryFile{Format: memoryFormat}}
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return m, nil
	}
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	if err := checkMode(path, info); err != nil {
		return nil, err
	}
	text, err := io.ReadAll(io.LimitReader(f, 16<<20))
	if err != nil {
		return nil, err
	}
	bad := func(why string) error {
		return fmt.Errorf("%s is not a valid checkpoint file: %s; restore it, or remove it to start over", path, why)
	}
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&m.data); err != nil {
		return nil, bad(err.Error())
	}
	if m.data.Format != memoryFormat {
		return nil, bad(fmt.Sprintf("it has format %d, but this version supports %d", m.data.Format, memoryFormat))
	}
	for _, c := range m.data.Chains {
		if c.Seq == 0 || !isHash([]byte(c.Hash)) {
			return nil, bad("the head of " + c.Chain + " is invalid")
		}
	}
	for _, k := range m.data.Keys {
		if _, err := ParseKey([]byte(k.PEM)); err != nil {
			return nil, bad("the key of " + k.TrustDomain + " " + err.Error())
		}
	}
	slices.SortFunc(m.data.Chains, compareRows)
	return m, nil
}

// Seen returns a chain's checkpoint for [Options.Seen], or nil if there is none.
func (m *Memory) Seen(trustDomain, chain string) *Seen {
	if i, found := m.row(trustDomain, chain); found {
		seen := m.data.Chains[i].Seen
		return &seen
	}
	return nil
}

// Key returns the saved signing key of a trust domain, or nil if there is none.
func (m *Memory) Key(trustDomain string) ed25519.PublicKey {
	for _, k := range m.data.Keys {
		if k.TrustDomain == trustDomain {
			key, _ := ParseKey([]byte(k.PEM))
			return key
		}
	}
	return nil
}

// Remember saves the key that verified r, and r's head unless the file has a newer one.
func (m *Memory) Remember(r *Result, key ed25519.PublicKey) error {
	return m.RememberAll([]*Result{r}, key)
}

// RememberAll is [Memory.Remember] for several results. It saves all of them or none.
func (m *Memory) RememberAll(results []*Result, key ed25519.PublicKey) error {
	if err := os.MkdirAll(filepath.Dir(m.path), 0o700); err != nil {
		return err
	}
	unlock, err := lock(m.path + ".lock")
	if err != nil {
		return err
	}
	defer unlock()
	newest, err := OpenMemory(m.path) // another process may have written
	if err != nil {
		return err
	}
	m.data = newest.data
	pem := string(EncodeKey(key))
	for _, r := range results {
		m.add(r, pem)
	}
	slices.SortFunc(m.data.Keys, func(a, b rememberKey) int { return cmp.Compare(a.TrustDomain, b.TrustDomain) })
	return m.write()
}

func (m *Memory) add(r *Result, pem string) {
	if r.Now.Seq > 0 {
		row := rememberRow{r.TrustDomain, r.Service, r.Now}
		switch i, found := m.row(r.TrustDomain, r.Service); {
		case !found:
			m.data.Chains = slices.Insert(m.data.Chains, i, row)
		case m.data.Chains[i].Seq <= row.Seq:
			m.data.Chains[i] = row
		}
	}
	m.data.Keys = slices.DeleteFunc(m.data.Keys, func(k rememberKey) bool { return k.TrustDomain == r.TrustDomain })
	m.data.Keys = append(m.data.Keys, rememberKey{r.TrustDomain, pem})
}

func (m *Memory) row(trustDomain, chain string) (i int, found bool) {
	return slices.BinarySearchFunc(m.data.Chains, rememberRow{TrustDomain: trustDomain, Chain: chain}, compareRows)
}

func compareRows(a, b rememberRow) int {
	return cmp.Or(cmp.Compare(a.TrustDomain, b.TrustDomain), cmp.Compare(a.Chain, b.Chain))
}

func (m *Memory) write() error {
	text, err := json.MarshalIndent(m.data, "", "  ")
	if err != nil {
		return err
	}
	return atomicfile.Write(m.path, append(text, '\n'))
}
