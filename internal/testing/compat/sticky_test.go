//go:build compat

package compat

import (
	"fmt"
	"io"
	"net/http"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// visit is a response of dona proxy --sticky.
type visit struct {
	variant string
	cookies []*http.Cookie
}

// storeStickyCookies collects cookies from a released proxy. The returned function checks
// that a current proxy accepts their units and, with the stored key, their signatures.
func (d *deployment) storeStickyCookies() (check func()) {
	t := d.t
	d.enroll("--service web", "web")
	d.serve("web", "v1", "web")
	d.serve("web", "v2", "web")
	d.awaitEndpoints("web", 2)
	d.dona("rollout weights web v1=50 v2=50")
	visits := d.newVisits(d.startStickyProxy(released))

	return func() {
		proxy := d.startStickyProxy(current)
		d.newVisits(proxy) // waits until both variants serve
		moved := func(mode string) (n int) {
			for _, before := range visits {
				after, err := browse(proxy, mode, before.cookies)
				must(t, err)
				if after.variant != before.variant {
					n++
				}
			}
			return n
		}
		if n := moved("navigate"); n > 0 {
			t.Errorf("the upgrade moved %d of %d visitors to another variant", n, len(visits))
		}
		d.dona("rollout weights web v1=1 v2=99")
		systest.UntilWithin(t, patience, "page loads follow the new weights", func() bool { return moved("navigate") > 0 })
		if n := moved("no-cors"); n > 0 {
			t.Errorf("%d of %d pages from before the upgrade lost their assets", n, len(visits))
		}
	}
}

func (d *deployment) startStickyProxy(v version) (address string) {
	address = d.Address()
	d.start(v.program("dona"), "proxy", "--identity", d.Path("web"), "--service", "web", "--sticky", "--region", outside, "--listen", address)
	return address
}

// newVisits returns at least eight first visits to each variant. It discards earlier
// ones, which may have failed over while a variant had no endpoint.
func (d *deployment) newVisits(proxy string) (visits []visit) {
	for _, want := range []int{1, 8} {
		visits = nil
		counts := map[string]int{}
		systest.Within(d.t, patience, func() error {
			v, err := browse(proxy, "navigate", nil)
			if err != nil {
				return err
			}
			visits = append(visits, v)
			counts[v.variant]++
			if min(counts["v1"], counts["v2"]) < want {
				return fmt.Errorf("visitors by variant: %v", counts)
			}
			return nil
		})
	}
	return visits
}

// browse sends a browser's request with the given Sec-Fetch-Mode.
func browse(proxy, mode string, cookies []*http.Cookie) (visit, error) {
	request, err := http.NewRequest(http.MethodGet, "http://"+proxy, nil)
	if err != nil {
		return visit{}, err
	}
	request.Header.Set("Sec-Fetch-Mode", mode)
	for _, cookie := range cookies {
		request.AddCookie(cookie)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return visit{}, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return visit{string(body), response.Cookies()}, err
}
