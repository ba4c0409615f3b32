//go:build compat

package compat

import (
	"fmt"
	"net/http"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// storeVariantRules leaves two services without endpoints. In patched, an urgent promotion has barred
// v1 from all requests. In mixed, a user has turned off the holding of new variants. The returned
// function checks them.
func (d *deployment) storeVariantRules() (check func()) {
	d.enrollVariantServices()
	d.dona("policy set mixed --hold-new-variants=false")
	old := d.serveVariant(released, "patched", "v1")
	next := d.serveVariant(released, "patched", "v2")
	d.retry("rollout start patched --stable v1 --canary v2 --steps 10,100 --step 1h")
	d.dona("rollout promote patched --all")
	systest.UntilWithin(d.t, patience, "the promotion of patched", func() bool {
		return query(d, &donav1.StatusReply{}, "status patched").GetRollout().GetState() == donav1.RolloutStatus_STATE_PROMOTED
	})
	old.Stop(patience)
	next.Stop(patience)
	before := d.variantRules()

	return func() {
		d.expectRecords(d.variantRules(), before)
		d.checkVariantRules()
	}
}

func (d *deployment) enrollVariantServices() {
	d.enroll("--service patched", "patched")
	d.enroll("--service mixed", "mixed")
}

// serveVariant registers an endpoint that responds with its variant.
func (d *deployment) serveVariant(v version, service, variant string) *systest.Process {
	endpoint := d.register(v, service, "--variant", variant, "--address", d.respondWith(variant))
	endpoint.WaitForOutput("endpoint registered")
	return endpoint
}

func (d *deployment) variantRules() map[string]proto.Message {
	return map[string]proto.Message{"choice not to hold variants": query(d, &donav1.ExportReply{}, "export mixed")}
}

func (d *deployment) checkVariantRules() {
	startProxy := func(service string) (address string) {
		address = d.Address()
		d.start(current.program("dona"), "proxy", "--identity", d.Path(service), "--service", service, "--region", outside, "--listen", address)
		return address
	}
	d.serveVariant(current, "mixed", "v1")
	d.serveVariant(current, "mixed", "v2")
	mixed := startProxy("mixed")
	for _, variant := range []string{"v1", "v2"} {
		systest.Within(d.t, patience, func() error { return expectResponse(mixed, variant) })
	}

	// A standby that is not barred would serve while it has the only endpoint.
	d.serveVariant(current, "patched", "v1")
	patched := startProxy("patched")
	systest.Within(d.t, patience, func() error {
		watchers := query(d, &donav1.StatusReply{}, "status patched").GetWatchers()
		status, body := systest.Get("http://" + patched)
		if body == "v1" {
			d.t.Fatal("the version that an urgent promotion has replaced serves again")
		}
		if watchers.GetOnCurrentVersion() == 0 || status != http.StatusServiceUnavailable {
			return fmt.Errorf("want status 503 from a proxy with the newest snapshot, got %d %q and %v", status, body, watchers)
		}
		return nil
	})
}
