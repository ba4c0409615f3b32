package fetch

import (
	"net/url"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
)

func TestAssetURLsAreLimited(t *testing.T) {
	for _, length := range []int{1000, 100_000} {
		body := `<base href="/` + strings.Repeat("a", length) + `/">` + strings.Repeat("<script src=a></script>", 500)
		total := 0
		page := &url.URL{Scheme: "https", Host: "example.com"}
		for _, a := range codeOf(page, markup.Read(markup.Input{URL: page, Body: []byte(body)})) {
			total += len(a.URL.String())
		}
		if total > 256<<10 {
			t.Errorf("the URLs have %d bytes", total)
		}
	}
}

func TestOnlyPublicAddressesServeOtherSites(t *testing.T) {
	for _, address := range []string{"127.0.0.1:80", "10.0.0.1:443", "169.254.169.254:80", "[::ffff:127.0.0.1]:443", "[fd00::1]:443", "93.184.216.34:7600"} {
		if checkPublic(address) == nil {
			t.Errorf("%s is allowed", address)
		}
	}
	if err := checkPublic("93.184.216.34:443"); err != nil {
		t.Error(err)
	}
}
