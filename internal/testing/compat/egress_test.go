//go:build compat

package compat

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const poolConfig = `
cluster: {id: east}
upstreams:
  - {name: main, protocol: http, allowAddresses: [loopback], secretRef: "file:vendor", source: {type: static, proxies: [%q]}}
  - {name: spare, protocol: http, allowAddresses: [loopback], secretRef: "file:vendor", source: {type: static, proxies: [%q]}, extractReserve: 1}
routings:
  - {name: shop, match: {hosts: [shop.test]}, upstreams: [{name: main}]}
`

const gatewayConfig = `
controlPlane:
  gatewayTLS: {cert: gateway/cert.pem, key: gateway/key.pem, ca: gateway/bundle.pem}
gateway:
  upstreams: {allow: [loopback]}
`

// startProxy returns the address of a proxy that requires a password. Only such proxies can resolve shop.test.
func (d *deployment) startProxy() string {
	target := systest.Serve(d.t, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "shop") }) // also of health checks
	p := proxytest.Start(d.t, proxytest.Options{
		Protocol: controlplanev1.Proxy_PROTOCOL_HTTP, Username: "user", Password: "secret",
		Hosts: map[string]string{"shop.test:80": target, "dodona-check.invalid:443": target},
	}).Proxy()
	return fmt.Sprintf("%s:%d", p.GetHost(), p.GetPort())
}

// configurePool publishes two proxies, and waits until both are available.
func (d *deployment) configurePool() {
	d.t.Helper()
	d.Write("vendor", "user:secret\n")
	d.retry("pool config publish", d.Write("pool.yaml", fmt.Sprintf(poolConfig, d.startProxy(), d.startProxy())))
	d.enroll("--path prod/worker/gw-1", "gateway")
	systest.Within(d.t, patience, func() error {
		if list := query(d, &controlplanev1.ListProxiesResponse{}, "pool proxies --state available"); len(list.GetProxies()) != 2 {
			return fmt.Errorf("want 2 available proxies, got %s", d.dona("pool proxies"))
		}
		return nil
	})
}

// startGateway returns a client that sends its requests through a new gateway.
func (d *deployment) startGateway(v version) *http.Client {
	d.t.Helper()
	address := d.Address()
	d.start(v.program("proxy-gateway"), "-control-plane", d.address, "-cluster-id", "east", "-worker-id", "gw-1",
		"-instance-id", "gw-1a", "-listen", address, "-admin-listen", d.Address(), "-config", d.Write("gateway.yaml", gatewayConfig))
	return &http.Client{Timeout: patience, Transport: &http.Transport{
		Proxy: http.ProxyURL(&url.URL{Scheme: "http", Host: address}), DisableKeepAlives: true,
	}}
}

// checkGateway checks that the gateway forwards requests and applies changes.
func (d *deployment) checkGateway(client *http.Client) {
	d.t.Helper()
	await := func(forwarded bool) {
		d.t.Helper()
		systest.Within(d.t, patience, func() error {
			body, err := get(client, "http://shop.test/")
			if err == nil && (string(body) == "shop") != forwarded {
				return fmt.Errorf("the gateway returned %q, want forwarded = %t", body, forwarded)
			}
			return err
		})
	}
	await(true)
	d.dona("pool upstream disable main")
	await(false)
	d.dona("pool upstream enable main")
	await(true)
}

// checkPoolEnvironment checks that the pool still serves only the environment of its first gateway.
func (d *deployment) checkPoolEnvironment() {
	d.enroll("--path staging/worker/gw-2", "staging")
	client := controlplanev1.NewWorkerControlPlaneClient(d.connect("staging", d.address))
	_, err := client.RegisterWorker(d.t.Context(), &controlplanev1.RegisterWorkerRequest{})
	if err == nil || !strings.Contains(err.Error(), "this pool serves prod") {
		d.t.Errorf("registering a gateway of another environment: %v", err)
	}
}

func get(client *http.Client, target string) ([]byte, error) {
	response, err := client.Get(target)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	return io.ReadAll(response.Body)
}
