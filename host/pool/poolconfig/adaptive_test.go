package poolconfig

import "testing"

func TestExplicitConcurrencyIsNotAdaptive(t *testing.T) {
	for settings, want := range map[string]bool{
		"":                                 true,
		"maxInFlight: 32":                  false,
		"maxInFlight: 400":                 false,
		"adaptive: false":                  false,
		"adaptive: true, maxInFlight: 400": true,
		"maxInFlight: 400, adaptive: true": true,
	} {
		text := "{cluster: {id: c}, upstreams: [{name: u, protocol: http, source: {type: static, proxies: []}, check: {" + settings + "}}]}"
		for _, form := range []string{"written", "rendered"} {
			c, err := Parse("pool.yaml", text)
			if err != nil {
				t.Fatal(err)
			}
			if got := c.Upstreams[0].Check.Adaptive; got != want {
				t.Errorf("{%s} as %s: adaptive is %t", settings, form, got)
			}
			text = c.Render()
		}
	}
}
