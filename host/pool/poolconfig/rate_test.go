package poolconfig

import (
	"reflect"
	"strings"
	"testing"
	"time"
)

const oneRouting = `cluster: {id: c}
upstreams: [{name: u, protocol: http, source: {type: static, proxies: []}}, {name: v, protocol: http, source: {type: static, proxies: []}}]
routings:
  - name: r
    upstreams: [{name: u}, {name: v, priority: 1}]
    `

func TestRates(t *testing.T) {
	for text, want := range map[string]Rate{"5/20s": {5, 20 * time.Second}, "10/s": {10, time.Second}, "3 / 1h30m": {3, 90 * time.Minute}} {
		c, err := Parse("f", oneRouting+"perSite: "+text)
		if err != nil || c.Routings[0].PerSite != want {
			t.Errorf("%s: got %+v, %v", text, c, err)
		}
	}
	for _, text := range []string{"5", "5/", "5/20", "/20s", "0/20s", "-1/20s", "1.5/20s", "5/0s", "5/999ms", "5/-1s", "5/20s/1"} {
		if _, err := Parse("f", oneRouting+"perSite: "+text); err == nil || !strings.Contains(err.Error(), "such as 5/20s") {
			t.Errorf("%s: got %v", text, err)
		}
	}
}

func TestRoutingSettingsSurviveRendering(t *testing.T) {
	for _, setting := range []string{
		"", "perSite: 5/20s", "ban: {statuses: [302, 403]}", "ban: {duration: 1m}", "strategy: round-robin",
		"check: {url: 'http://a/', expectBody: x, expectStatus: [204], interval: 5s}", "check: {url: 'http://a/', targets: [{url: 'http://b/'}]}",
	} {
		c, err := Parse("f", oneRouting+setting)
		if err != nil {
			t.Fatal(err)
		}
		if again, err := Parse("f", c.Render()); err != nil || !reflect.DeepEqual(again, c) {
			t.Errorf("%s: %v, rendered as\n%s", setting, err, c.Render())
		}
	}
}
