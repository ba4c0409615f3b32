//go:build unix

package proxy_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

func TestReplicaAffinity(t *testing.T) {
	const asFetch = "Sec-Fetch-Mode: cors"
	c := startCluster(t, nil)
	flags := []string{"--service", "web", "--sticky"}
	proxies := []*process{c.proxy(flags...), c.proxy(flags...)}
	sdk, err := dona.Dial(t.Context(), c.GRPC)
	systest.Must(t, err)
	defer sdk.Close()
	var failing atomic.Value
	add := func(id string) *dona.Registration {
		address := backend(t, nil, func(w http.ResponseWriter, _ *http.Request) {
			if failing.Load() == id {
				w.WriteHeader(http.StatusInternalServerError)
			}
			fmt.Fprint(w, id)
		})
		r, err := sdk.Register(context.Background(), dona.OwnEndpoint{Service: "web", ID: id, Variant: "v1", Address: address})
		systest.Must(t, err)
		for _, p := range proxies {
			systest.Until(t, id, func() bool { return p.get("/") == "200 "+id })
		}
		return r
	}
	stays := func(when string, v *visitor, want string) {
		t.Helper()
		for n := range 24 {
			if got := v.get(proxies[n%2], "/", []string{asPage, asAsset, asFetch}[n%3]); got != want || v.set != nil {
				t.Fatalf("%s: got %s with cookie %v, want %s", when, got, v.set, want)
			}
		}
	}
	leaves := func(when string, v *visitor, p *process, id string) (got string) {
		systest.Until(t, when, func() bool { got = v.get(p, "/", asFetch); return got[4:] != id })
		return got
	}

	first := add("a")
	v := visitorOf(proxies[0], "a")
	add("b")
	add("c")
	stays("with added replicas", v, "200 a")
	leaves("without affinity", &visitor{cookie: v.cookie}, c.proxy(append(flags, "--sticky-replica=false")...), "a")
	systest.Until(t, "an edited signature is ignored", func() bool {
		return (&visitor{cookie: v.cookie + "0"}).get(proxies[0], "/") != "200 a"
	})

	first.Drain()
	leaves("a drain on the other proxy", &visitor{cookie: v.cookie}, proxies[1], "a")
	stays("after a drain", v, leaves("a drain", v, proxies[0], "a"))

	v = visitorOf(proxies[0], "b")
	failing.Store("b")
	stays("after an ejection", v, leaves("an ejection", v, proxies[0], "b"))
}

func TestSessionsDuringARollout(t *testing.T) {
	long(t)
	const handshake = "/socket.io/?EIO=4"
	var probes atomic.Int32 // those of site.change reach the canary until the proxy has their flag
	s := newSite(t, func(variant string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			if variant == "v2" && r.Header.Get("X-Probe") != "" {
				probes.Add(1)
			}
			if sid := r.FormValue("sid"); sid != "" && sid != variant {
				w.WriteHeader(http.StatusBadRequest)
			}
			fmt.Fprint(w, variant)
		}
	})
	p := s.addProxy("--service", "web", "--sticky", "--failure-status", "400")
	var v visitor
	equal(t, "handshake", v.get(p, handshake), "200 v1")
	s.change("rollout start web --stable v1 --canary v2 --steps 100 --step 1h --min-requests 1000")
	equal(t, "a probe without a flag", p.get("/", "X-Probe: unknown"), "200 v2")
	equal(t, "open session", v.get(p, handshake+"&sid=v1"), "200 v1")
	equal(t, "next handshake", v.get(p, handshake), "200 v2")
	equal(t, "session of another variant", v.get(p, handshake+"&sid=v1"), "400 v2")
	equal(t, "session that the canary lost", visitorOf(p, "v2").get(p, handshake+"&sid=lost"), "400 v2")
	p.terminate()
	p.wait() // it sends its last report
	systest.Until(t, "three requests and one failure of the canary", func() bool {
		var status struct {
			Stats []struct{ Variant, Requests, Errors string }
		}
		systest.Must(t, json.Unmarshal(s.dona("status", "web", "--json"), &status))
		return strings.Contains(fmt.Sprint(status.Stats), fmt.Sprintf("{v2 %d 1}", 3+probes.Load()))
	})
}
