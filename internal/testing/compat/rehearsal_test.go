//go:build compat

package compat

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// storeRememberedPages leaves a service that rehearses, with a site URL from dona run and a page
// from a proxy. Both programs then stop, so that only the store has them. The returned function
// checks that a rehearsal still requests them.
func (d *deployment) storeRememberedPages() (check func()) {
	const site, remembered, listed = "http://catalog.test/start", "http://catalog.test/pricing", "http://catalog.test/about"
	t := d.t
	d.enroll("--service catalog", "catalog")
	d.dona("apply -f", d.Write("catalog.yaml", "{service: catalog, rollout: {gate: compare, rehearse: true, rehearse_paths: [/about]}}"))
	start := func(args ...string) *systest.Process {
		return d.start(released.program("dona"), append([]string{"--identity", d.Path("catalog")}, args...)...)
	}
	var requested sync.Map // by URL
	serve := func(w http.ResponseWriter, r *http.Request) {
		if r.UserAgent() == "dodona-rehearsal" {
			requested.Store("http://"+r.Host+r.URL.Path, true)
		}
		_, _ = io.WriteString(w, "v1") // the client may have gone
	}
	runner := start("run", "catalog", "--variant", "v1", "--rehearse", "--rehearse-url", site, "--", current.program("site"), "-variant", "v1")
	for _, variant := range []string{"v1", "v2"} {
		start("register", "catalog", "--variant", variant, "--address", systest.Serve(t, serve))
	}
	d.awaitEndpoints("catalog", 3)
	runner.Stop(patience)
	address := d.Address()
	proxy := start("proxy", "--service", "catalog", "--region", outside, "--listen", address, "--trusted-proxy", "127.0.0.1")
	awaitVariant(t, address, "v1")
	for visitor := range 4 {
		request, err := http.NewRequest(http.MethodGet, "http://"+address+"/pricing", nil)
		must(t, err)
		request.Host = "catalog.test"
		request.Header.Set("X-Forwarded-For", fmt.Sprintf("2001:db8:%d::1", visitor))
		response, err := http.DefaultClient.Do(request)
		must(t, err)
		must(t, response.Body.Close())
	}

	rehearse := func() error {
		requested.Clear()
		command := "--timeout 1m rollout start catalog --stable v1 --canary v2 --gate compare --rehearse --dry-run"
		output, err := d.Run(released.program("dona"), strings.Fields(command)...)
		if err != nil {
			return err
		}
		for _, page := range []string{site, remembered, listed} {
			if _, found := requested.Load(page); !found {
				return fmt.Errorf("the rehearsal did not request %s:\n%s", page, output)
			}
		}
		return nil
	}
	systest.Within(t, patience, rehearse)
	proxy.Stop(patience)

	return func() {
		if query(d, &donav1.StatusReply{}, "status catalog").GetConfig().GetRehearsal() == nil {
			t.Error("the service no longer rehearses")
		}
		d.awaitEndpoints("catalog", 2)
		systest.Within(t, patience, rehearse)
	}
}
