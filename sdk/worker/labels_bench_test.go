package worker

import (
	"fmt"
	"testing"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// BenchmarkLabels uses 4,000 proxies in 50 countries.
func BenchmarkLabels(b *testing.B) {
	c := &content{validity: time.Hour, proxies: map[string]*controlplanev1.Proxy{}, routings: []*controlplanev1.Routing{{
		Name: "all", OnUnavailable: controlplanev1.OnUnavailable_ON_UNAVAILABLE_FAIL, Upstreams: []*controlplanev1.UpstreamRef{{Name: "eu"}},
	}}}
	countries := make([]Request, 50)
	for i := range 4000 {
		id, country := fmt.Sprint("proxy-", i), fmt.Sprint("c", i%50)
		countries[i%50].Labels = []Label{{"country", country}}
		c.proxies[id] = &controlplanev1.Proxy{
			ProxyId: id, Upstream: "eu", Protocol: controlplanev1.Proxy_PROTOCOL_HTTP, Host: "192.0.2.1", Port: uint32(i + 1), Capacity: 10,
			Health: controlplanev1.Health_HEALTH_AVAILABLE, Labels: map[string]string{"country": country, "city": fmt.Sprint("City ", i%500)},
		}
	}
	w := &Worker{base: time.Now()}
	for name, requests := range map[string][]Request{"no labels": {{}}, "50 countries": countries} {
		request := func(b *testing.B, i int) {
			r, _ := w.Route(&requests[i%len(requests)])
			l, err := w.Pick(r, 0, nil)
			if err != nil {
				b.Fatal(err)
			}
			l.Release()
		}
		b.Run("snapshot/"+name, func(b *testing.B) {
			for b.Loop() {
				v, err := w.compile(c, w.now())
				if err != nil {
					b.Fatal(err)
				}
				w.swap(v)
				for i := range requests {
					request(b, i)
				}
			}
		})
		b.Run("request/"+name, func(b *testing.B) {
			v, err := w.compile(c, w.now())
			if err != nil {
				b.Fatal(err)
			}
			w.swap(v)
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				request(b, i)
			}
		})
	}
}
