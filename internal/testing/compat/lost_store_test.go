//go:build compat

package compat

import (
	"maps"
	"os"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// testSavedRules opens a saved data directory without its store. The host must notice the loss, and
// restore the rules from its copy.
func testSavedRules(t *testing.T, r release, store, archive string) {
	d, server := deployOn(t, current, store)
	state := d.unpack(archive)
	if server != nil {
		loadRedis(t, server, state.Redis)
	}
	d.prepareSavedHost(r) // requires the store
	if server != nil {
		server.Do("FLUSHALL")
	}
	must(t, os.RemoveAll(d.Path("host/data/store.db")))
	d.launchHost(current)
	systest.Within(t, patience, func() error {
		_, err := d.Run(current.program("dona"), "store", "adopt", "--reason", "the store is lost")
		return err
	})
	d.dona("store release")

	checkout := d.status()
	rules := map[string]proto.Message{
		"sharing":       checkout.GetShared(),
		"ingress rules": &donav1.StatusReply{Ingresses: checkout.GetIngresses()},
		"revocations":   d.revocations(),
	}
	maps.Copy(rules, d.regionRecords())
	maps.Copy(rules, d.primaries())
	maps.Copy(rules, d.plaintextRules())
	d.expectSavedRecords(r, rules, state)
	if got := checkout.GetPolicy().GetResidency(); got.GetRuleId() != "gdpr" || strings.Join(got.GetAllowedRegions(), " ") != "eu" {
		t.Errorf("the residency rule is %v", got)
	}
	d.continuePrimaries()
	d.enrollPlaintextServices()
	d.checkPlaintextRules()
}
