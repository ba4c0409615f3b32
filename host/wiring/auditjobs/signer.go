package auditjobs

import (
	"context"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/wiring/hoststore"
	"github.com/dodona-project/dodona/internal/process/backoff"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	signerKey   = "attestation/key" // record in the store
	signerFile  = "attestation.key" // file in the data directory
	signerRetry = time.Second
)

// OpenSigner reads the key that signs reports, or generates it at the first start, and
// compares it with the key ID in the store. Verifiers have pinned that key, so a mismatch
// is an error. In dev mode, where data directories are disposable, it is a warning.
func OpenSigner(ctx context.Context, c *config.Config, st *hoststore.Handle, log hclog.Logger) (signer *audit.Signer, err error) {
	var have statev1.AttestationKey
	err = st.Store.View(ctx, func(tx store.ReadTx) error {
		_, err := store.Load(tx, signerKey, &have)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("attestation key: %w", err)
	}
	file := c.AttestationKey
	if file == "" {
		file = filepath.Join(c.DataDir, signerFile)
		signer, err = audit.OpenSigner(file, have.GetKeyId() == "" || c.Dev)
	} else {
		signer, err = audit.ReadSigner(file)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: attestation key %s is missing, but this store's reports are signed with %s; restore the key, or replace a lost key with dona-host operator --new-attestation-key", store.ErrRefused, file, have.GetKeyId())
	}
	if err != nil {
		return nil, err
	}
	if signer.Made() {
		block, _ := pem.Decode(signer.PublicPEM())
		log.Info("generated the attestation key; back it up and give the public key to verifiers",
			"public_file", audit.PublicName(file), "public", base64.StdEncoding.EncodeToString(block.Bytes), "key_id", signer.KeyID())
	}
	if id := signer.KeyID(); have.GetKeyId() != "" && have.GetKeyId() != id {
		text := fmt.Sprintf("the attestation key %s is %s, but this store's reports are signed with %s; restore that key or point audit.key_file to it", file, id, have.GetKeyId())
		if !c.Dev {
			return nil, fmt.Errorf("%w: %s", store.ErrRefused, text)
		}
		log.Warn(text)
	}
	return signer, nil
}

// ResetSigner makes the next start accept another attestation key. A key file that the
// host generated is renamed and kept.
func ResetSigner(ctx context.Context, c *config.Config, st *hoststore.Handle, actor string) error {
	err := audit.Guard(st.Store).Update(ctx, store.Hard, func(tx store.Tx) error {
		var have statev1.AttestationKey
		if _, err := store.Load(tx, signerKey, &have); err != nil || have.GetKeyId() == "" {
			return err
		}
		if err := tx.Delete(signerKey); err != nil {
			return err
		}
		return st.Audit.Append(tx, audit.HostChain, audit.Entry{Kind: "store.adopt", Actor: actor, Detail: map[string]string{
			"reason": "another attestation key takes the place of " + have.GetKeyId(),
		}})
	})
	if err != nil || c.AttestationKey != "" {
		return err
	}
	file := filepath.Join(c.DataDir, signerFile)
	err = os.Rename(file, file+".aside-"+strconv.FormatInt(time.Now().UnixMilli(), 10))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// recordSigner persists the key ID unless the store has one. It retries until ctx ends.
func recordSigner(ctx context.Context, st store.Store, signer *audit.Signer) error {
	for {
		err := audit.Guard(st).Update(ctx, store.Hard, func(tx store.Tx) error {
			var have statev1.AttestationKey
			if _, err := store.Load(tx, signerKey, &have); err != nil || have.GetKeyId() != "" {
				return err
			}
			return store.Save(tx, signerKey, &statev1.AttestationKey{KeyId: signer.KeyID()})
		})
		if err == nil {
			return nil
		}
		if backoff.Sleep(ctx, signerRetry) != nil {
			return nil //nolint:nilerr // a shutdown is not a failure
		}
	}
}
