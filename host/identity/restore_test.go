package identity_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const caRecord = "identity/ca"

// backUp returns a function that puts a record back as it is now.
func backUp(t *testing.T, st store.Store, key string) (restore func()) {
	t.Helper()
	var record store.Record
	fatal(t, st.View(t.Context(), func(tx store.ReadTx) (err error) { record, err = tx.Get(key); return err }))
	return func() {
		fatal(t, st.Update(t.Context(), store.Hard, func(tx store.Tx) error {
			if !record.Exists() {
				return tx.Delete(key)
			}
			return tx.Put(key, record.Value)
		}))
	}
}

func TestLostCARecordIsRestored(t *testing.T) {
	for _, lost := range []string{"erased", "older"} {
		for _, host := range []string{"running", "stopped"} {
			t.Run(lost+"/"+host, func(t *testing.T) {
				st := memory(t)
				lose := backUp(t, st, caRecord)
				o := options(t, st)
				i := open(t, o)
				if lost == "older" {
					lose = backUp(t, st, caRecord)
				}
				first := renew(t, i)
				_, err := i.Prepare(t.Context(), admin)
				fatal(t, err)
				want, err := i.Activate(t.Context(), admin)
				fatal(t, err)
				second, files := renew(t, i), caFiles(t, o.DataDir)

				lose()
				if host == "stopped" {
					i = open(t, o)
				}
				third := renew(t, i)
				if got := caFiles(t, o.DataDir); len(got) != 2 || !slices.Equal(got, files) {
					t.Errorf("key files: %v, want %v", got, files)
				}
				for _, s := range []*identity.SVID{first, second, third} {
					fatal(t, verifies(t, s, i.Bundle()))
				}
				if got, err := i.Status(t.Context()); err != nil || got.Active != want.Active || got.Old != want.Old {
					t.Errorf("CAs: %+v, %v, want %+v", got, err, want)
				}
				if lines := entries(t, st, "ca.rollover"); len(lines) != 4 || !strings.Contains(lines[3], `"step":"restore"`) {
					t.Errorf("audit entries: %s", lines)
				}
			})
		}
	}
}

func TestUnrelatedCARecordKeepsKeysAndTrust(t *testing.T) {
	st := memory(t)
	erase := backUp(t, st, caRecord)
	o := options(t, st)
	i := open(t, o)
	svid := renew(t, i)
	erase()
	other := open(t, options(t, st)) // a host with an empty data directory creates a CA
	follow(t, i)
	testwait.Until(t, "the alarm", func() bool { return strings.Contains(strings.Join(i.Alarms(), ""), "another cluster") })
	if files := caFiles(t, o.DataDir); len(files) != 1 {
		t.Errorf("key files: %v", files)
	}
	fatal(t, verifies(t, svid, i.Bundle()))
	_, err := i.Renew(t.Context(), alice, identity.Request{CSR: plain(t)})
	wantRefusal(t, err, refusal.Unavailable)
	issued(t, renew(t, other))
}

func TestDropDeletesTheKeyOnEveryHost(t *testing.T) {
	st := memory(t)
	one, two := options(t, st), options(t, st)
	a := open(t, one)
	_, err := a.Prepare(t.Context(), admin)
	fatal(t, err)
	for _, file := range caFiles(t, one.DataDir) {
		copyFile(t, file, filepath.Join(two.DataDir, "ca"))
	}
	follow(t, open(t, two))
	_, err = a.Drop(t.Context(), admin)
	fatal(t, err)
	testwait.Until(t, "the other host to delete the key", func() bool { return len(caFiles(t, two.DataDir)) == 1 })
}

func TestRevocationsSurviveAnErasedStore(t *testing.T) {
	st := memory(t)
	o := keeping(options(t, st), st)
	i := open(t, o)
	id, stolen := enroll(t, i, identity.TokenRequest{Service: "web"})
	_, err := i.Revoke(t.Context(), admin, id.String(), "stolen")
	fatal(t, err)

	empty := memory(t)
	o = keeping(o, empty)
	if revoked, err := o.Revocations.IsRevoked(t.Context(), empty, id.String()); err != nil || !revoked {
		t.Errorf("revoked for a stopped host: %v, %v", revoked, err)
	}
	i = open(t, o)
	if !o.Revocations.Revoked(id.String(), stolen) {
		t.Error("the certificate is valid again")
	}
	none := revocations(options(t, empty))
	if revoked, err := none.IsRevoked(t.Context(), empty, id.String()); err != nil || !revoked || len(entries(t, empty, "svid.revoke")) != 1 {
		t.Errorf("revoked in the store: %v, %v; audit entries: %s", revoked, err, entries(t, empty, "svid.revoke"))
	}
	_, err = i.Reinstate(t.Context(), admin, id.String())
	fatal(t, err)
	if _, fresh := enroll(t, i, identity.TokenRequest{Service: "web"}); o.Revocations.Revoked(id.String(), fresh) {
		t.Error("the reinstatement was undone")
	}
}

func TestRevocationsOfTheEarlierFileAreRestored(t *testing.T) {
	const id = "spiffe://" + domain + "/admin/alice"
	empty := memory(t)
	o := options(t, empty)
	data, err := proto.Marshal(&statev1.RevocationList{All: []*statev1.Revocation{{SpiffeId: id, RevokedMs: 1}}})
	fatal(t, err)
	fatal(t, os.WriteFile(filepath.Join(o.DataDir, "revocations.cache"), data, 0o600))
	o = keeping(o, empty)
	open(t, o)
	if !o.Revocations.Revoked(id, nil) || len(entries(t, empty, "svid.revoke")) != 1 {
		t.Error("the revocation is lost")
	}
}
