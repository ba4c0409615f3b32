//go:build compat

package compat

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// TestArchiveAfterUpgrade has the released CLI verify one chain that spans a released
// host's segment, a compressed segment with summaries and evidence, and the store.
func TestArchiveAfterUpgrade(t *testing.T) {
	t.Parallel()
	d := newDeployment(t, "embedded")
	d.startHost(released)
	d.configureService()
	for i := range 100 {
		d.dona(fmt.Sprint("attest fetch checkout --out filler-", i)) // adds an entry
	}
	d.stopHost()
	d.host, _ = d.start(released.program("dona-host"), "--config", d.path("host/dona.yaml"), "--audit-max-entries", "100")
	eventually(t, func() error {
		if names, _ := filepath.Glob(d.path("host/data/segments/checkout/1-*.ndjson")); len(names) == 0 {
			return errors.New("the released host has archived nothing")
		}
		_, err := d.run(released.program("dona"), "policy", "set", "checkout", "--probe", "none")
		return err
	})
	d.stopHost()

	d.startHost(current)
	a := d.startApp(released, "cache", stable, canary, excluded)
	d.dona(startRollout + "--steps 50,100 --step 1s --analysis-file analysis.json")
	a.awaitRollout(donav1.RolloutStatus_STATE_PROMOTED)
	verify := func(cli version, fetch, dir string) {
		t.Helper()
		d.cli = cli
		d.dona(fetch, "checkout", "--out", dir)
		out := d.dona("attest verify --key host/data/attestation.pem --memory heads.json", dir)
		var verified struct {
			FirstSeq  int `json:"first_seq"`
			Decisions []any
			Evidence  int
			Missing   int `json:"missing_evidence"`
		}
		must(t, json.Unmarshal(out, &verified))
		if verified.FirstSeq != 1 || len(verified.Decisions) == 0 || cli == current && (verified.Evidence == 0 || verified.Missing != 0) {
			t.Errorf("%s: %s", dir, out)
		}
	}
	verify(current, "attest fetch --evidence", "stored")
	d.dona("attest prune --older-than 0s")
	d.dona("attest verify-segments host/data/segments")
	verify(current, "attest fetch --evidence", "archived")
	verify(released, "attest fetch --max-entries 40", "released")
}
