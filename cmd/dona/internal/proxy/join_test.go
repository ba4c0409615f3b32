//go:build linux

package proxy_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/cmd/internal/joinapi"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestJoinedListener(t *testing.T) {
	c, p := proxyTo(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = fmt.Fprint(w, r.Host, r.RequestURI, " ", r.Header)
	},
		"--sticky", "--join=web=127.0.0.1:0", "--join=closed=127.0.0.1:0")
	check := func(service, problem string) (status joinapi.Status) {
		t.Helper()
		systest.Eventually(t, func() error {
			status = joinapi.Status{}
			err := json.Unmarshal([]byte(strings.TrimPrefix(p.admin(joinapi.Path+service), "200 ")), &status)
			if err == nil && (!strings.Contains(status.Problem, problem) || problem == "" && status.Problem != "") {
				return fmt.Errorf("got %+v", status)
			}
			return err
		})
		return status
	}
	joined := &process{t: t, Listen: fmt.Sprint("127.0.0.1:", check("web", "").Port)}
	call := func() (closes bool) {
		t.Helper()
		conn := joined.send("GET //a/../b%2F?c;d HTTP/1.1\r\nHost: shop\r\nX-Forwarded-Proto: https\r\nX-Real-Ip: 192.0.2.1\r\n\r\n")
		defer conn.Close()
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil) //nolint:bodyclose // summary closes it
		systest.Must(t, err)
		equal(t, "cookie", resp.Header.Get("Set-Cookie"), "")
		equal(t, "request", summary(resp, nil), "200 shop//a/../b%2F?c;d map[X-Forwarded-Proto:[https] X-Real-Ip:[192.0.2.1]]")
		return resp.Close
	}
	equal(t, "outside the Service, a response closes its connection", call(), true)
	systest.Until(t, "a reusable connection", func() bool { check("web?joined", ""); return !call() })

	c.register("closed", "v1", "127.0.0.1:1")
	check("closed", "connection refused")
	c.stop()
	check("web?joined", "no current routing configuration")
	p.terminate()
	check("web", "shutting down")
	call()
}

func TestJoinedListenerAndMonitors(t *testing.T) {
	_, p := proxyTo(t, func(w http.ResponseWriter, _ *http.Request) { _, _ = fmt.Fprint(w, "app") }, "--join=web=127.0.0.1:0")
	check := func() (status joinapi.Status) {
		t.Helper()
		body := p.admin(joinapi.Path + "web?probe=/healthz&probe=/")
		systest.Must(t, json.Unmarshal([]byte(strings.TrimPrefix(body, "200 ")), &status))
		return status
	}
	systest.Until(t, "routes", func() bool { return check().Problem == "" })
	joined := &process{t: t, Listen: fmt.Sprint("127.0.0.1:", check().Port)}
	get := func(path, host, header string) string {
		t.Helper()
		conn := joined.send("GET " + path + " HTTP/1.1\r\nHost: " + host + "\r\n" + header + "\r\n\r\n")
		defer conn.Close()
		return summary(http.ReadResponse(bufio.NewReader(conn), nil)) //nolint:bodyclose // summary closes it
	}
	const scrape, user = "X-Prometheus-Scrape-Timeout-Seconds: 10", "User-Agent: curl/8"
	equal(t, "a scrape of the proxy", strings.TrimSpace(get("/metrics", joined.Listen, scrape)), "200")
	equal(t, "a scrape of the Service", get("/metrics", "web.shop:8080", scrape), "200 app")
	equal(t, "a scrape of the cluster IP", get("/metrics", strings.Replace(joined.Listen, "127.0.0.1", "192.0.2.1", 1), scrape), "200 app")
	equal(t, "the probe's path", get("/healthz", joined.Listen, user), "200 app")
	equal(t, "a health checker", get("/", joined.Listen, "User-Agent: ELB-HealthChecker/2.0"), "200 app")
	equal(t, "used by monitors alone", check().Used, false)
	systest.Until(t, "a user's request to count, although a probe has its path", func() bool {
		return get("/", joined.Listen, user) == "200 app" && check().Used
	})
}

func TestMonitorsAvoidTheCanaryAndAreNotCounted(t *testing.T) {
	c := startCluster(t, nil)
	c.register("web", "v1", backend(t, nil, respond("v1")))
	c.register("web", "v2", backend(t, nil, respond("v2")))
	c.dona("rollout", "start", "web", "--stable", "v1", "--canary", "v2", "--steps", "90,100", "--step", "1h")
	p := c.proxy("--service", "web", "--join=web=127.0.0.1:0")
	var status joinapi.Status
	systest.Must(t, json.Unmarshal([]byte(strings.TrimPrefix(p.admin(joinapi.Path+"web"), "200 ")), &status))
	joined := &process{t: t, Listen: fmt.Sprint("127.0.0.1:", status.Port)}
	users := 0
	sendUserToCanary := func() bool {
		users++
		return joined.get("/") == "200 v2"
	}
	systest.Until(t, "the canary", sendUserToCanary)
	for range 20 {
		equal(t, "a scrape", joined.get("/metrics", "Host: web.shop", "X-Prometheus-Scrape-Timeout-Seconds: 10"), "200 v1")
		equal(t, "a probe", joined.get("/", "User-Agent: kube-probe/1.34"), "200 v1")
	}
	systest.Until(t, "the canary", sendUserToCanary)
	var counted int
	systest.Until(t, "the reports", func() bool {
		var got struct {
			Stats []struct {
				Requests int `json:",string"`
			}
		}
		systest.Must(t, json.Unmarshal(c.dona("status", "web", "--json"), &got))
		counted = 0
		for _, variant := range got.Stats {
			counted += variant.Requests
		}
		return counted >= users
	})
	equal(t, "reported requests", counted, users)
}
