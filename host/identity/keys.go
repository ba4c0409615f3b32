package identity

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/datadir"
	"github.com/dodona-project/dodona/internal/text/secretfile"
	"github.com/dodona-project/dodona/internal/text/textfile"
)

// keyDir is the directory of a host's authorities: each is one file with its
// certificate and its key, named after the key.
type keyDir struct {
	path        string
	trustDomain string
	next        *CA // loaded along with the files, and never deleted
}

func (d keyDir) file(keyID string) string {
	return filepath.Join(d.path, strings.TrimPrefix(keyID, "sha256:")+".pem")
}

// load reads every authority there, by key id. What others could read or replace, or
// what is no authority, is refused.
func (d keyDir) load() (map[string]*CA, error) {
	all := map[string]*CA{}
	if d.next != nil {
		all[d.next.KeyID] = d.next
	}
	entries, err := os.ReadDir(d.path)
	if errors.Is(err, fs.ErrNotExist) {
		return all, nil
	}
	if err == nil {
		err = datadir.Prepare(d.path)
	}
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		name := filepath.Join(d.path, e.Name())
		if !strings.HasSuffix(name, ".pem") || strings.HasPrefix(e.Name(), ".") {
			continue
		}
		if err := datadir.CheckFile(name); err != nil {
			return nil, err
		}
		text, err := textfile.ReadRaw(name)
		if err != nil {
			return nil, err
		}
		ca, err := ParseCA(d.trustDomain, text, text)
		if err != nil {
			return nil, fmt.Errorf("%w: %s %w; restore it from a backup, or move it elsewhere if it is not needed", store.ErrRefused, name, err)
		}
		ca.file = name
		all[ca.KeyID] = ca
	}
	return all, nil
}

// save writes an authority, for its owner only, before anything is signed with it.
func (d keyDir) save(ca *CA) error {
	if err := datadir.Prepare(d.path); err != nil {
		return err
	}
	text, err := ca.pem()
	if err != nil {
		return err
	}
	return datadir.WriteFile(d.file(ca.KeyID), text)
}

// remove takes away an authority that signs no more.
func (d keyDir) remove(keyID string) error {
	name := d.file(keyID)
	if all, err := d.load(); err == nil && all[keyID] != nil && all[keyID] != d.next {
		name = all[keyID].file // an operator may have chosen the name
	}
	if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// LoadCA reads an authority that the configuration names, from two files or from one.
func LoadCA(trustDomain, certFile, keyFile string) (*CA, error) {
	const maxFile = 1 << 20
	certs, err := secretfile.ReadPublic(certFile, maxFile)
	if err != nil {
		return nil, err
	}
	keys, err := secretfile.ReadKey(keyFile, maxFile)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", store.ErrRefused, err)
	}
	ca, err := ParseCA(trustDomain, certs, keys)
	if err != nil {
		return nil, fmt.Errorf("the CA in %s and %s %w", certFile, keyFile, err)
	}
	return ca, nil
}
