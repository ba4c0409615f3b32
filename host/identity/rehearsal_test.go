package identity_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/identity/access"
)

func TestRehearsalHasNoRole(t *testing.T) {
	issued, err := open(t, options(t, memory(t))).ForRehearsal(t.Context(), "web", 2*time.Minute)
	fatal(t, err)
	svid, err := x509svid.Parse(issued.Cert, issued.Key)
	fatal(t, err)
	if svid.ID.String() != "spiffe://"+domain+"/rehearsal/web" || time.Until(issued.Expires) > 2*time.Minute {
		t.Errorf("got %s, valid until %s", svid.ID, issued.Expires)
	}
	if id, err := identity.ParseID(svid.ID.String()); err == nil {
		t.Errorf("it counts as a %s", id.Kind)
	}
	load := func(path string) (*access.Mapping, error) {
		file := filepath.Join(t.TempDir(), "roles.yaml")
		fatal(t, os.WriteFile(file, []byte(`identities: [{id: "spiffe://`+domain+path+`", role: viewer}]`), 0o600))
		return access.LoadMapping(file, domain)
	}
	roles, err := load("/*/*")
	fatal(t, err)
	if grant, err := roles.Lookup(svid.ID); grant != nil || err != nil {
		t.Errorf("a pattern gives it %v, %v", grant, err)
	}
	if _, err := load("/rehearsal/web"); err == nil || !strings.Contains(err.Error(), "cannot have a role") {
		t.Errorf("a rule for it: %v", err)
	}
}
