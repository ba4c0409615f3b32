package demo

import (
	"context"
	"fmt"
	"os"

	"github.com/dodona-project/dodona/internal/testing/pooldemo"
)

var proxyNames = []string{"A", "B", "C"}

const poolFile = `cluster: {id: default}
upstreams:
  - name: vendor
    protocol: http
    source: {type: file, path: proxies.txt}
    allowAddresses: [loopback]
    check: {probeConfig: {allow: [loopback], basic_target: "` + pooldemo.Target + `"}}
routings:
  - name: all
    upstreams: [{name: vendor}]
    onUnavailable: wait
    targetPolicy: {allowPrivate: true}
`

const gatewayFile = `controlPlane:
  gatewayTLS: {cert: id-gateway/cert.pem, key: id-gateway/key.pem, ca: id-gateway/bundle.pem}
gateway:
  listen: %s
  upstreams: {allow: [loopback]}
`

func (t *tour) rotateProxies(ctx context.Context) error {
	t.story.chapter("6. The same host runs a proxy pool, which rotates around a dead proxy")
	proxies := map[string]*pooldemo.Proxy{}
	var list []byte
	for _, name := range proxyNames {
		p, err := pooldemo.StartProxy(name, "http")
		if err != nil {
			return err
		}
		defer p.Close()
		proxies[name] = p
		list = fmt.Appendln(list, p.URL)
	}
	if err := t.startGateway(ctx, list); err != nil {
		return err
	}
	t.story.tell("a crawler sends its requests to a gateway, which has the proxies A, B and C")

	// A proxy gets requests once it has passed a health check.
	var all Claim
	err := t.await(ctx, "the gateway to use every proxy", func(ctx context.Context) error {
		used, carried, err := t.crawl(ctx, proxies)
		if err != nil {
			return err
		}
		all = rotated(used, carried, proxyNames...)
		return need(pooldemo.IsRotation(used, proxyNames), "the requests used %v", used)
	})
	if err != nil {
		return err
	}
	t.story.check(all)

	proxies["B"].Close()
	t.story.tell("proxy B dies; the crawler continues immediately, and never retries")
	used, carried, err := t.crawl(ctx, proxies)
	if err != nil {
		return fmt.Errorf("request %d after the death of proxy B: %w", len(used)+1, err)
	}
	t.story.check(rotated(used, carried, "A", "C"))
	return nil
}

// startGateway publishes a pool with a list of proxies, and starts its gateway.
func (t *tour) startGateway(ctx context.Context, list []byte) (err error) {
	files := map[string][]byte{
		t.path("lists", "proxies.txt"): list,
		t.path("pool.yaml"):            []byte(poolFile),
		t.path("gateway.yaml"):         fmt.Appendf(nil, gatewayFile, t.ports.proxy),
	}
	for path, content := range files {
		if err := os.WriteFile(path, content, 0o600); err != nil {
			return err
		}
	}
	if err := t.configure(ctx, "pool config publish pool.yaml"); err != nil {
		return err
	}
	if err := t.enroll(ctx, "gateway", "--path prod/worker/gw-1"); err != nil {
		return err
	}
	t.proxy, err = t.startClient("gateway", t.options.Gateway, "-config", t.path("gateway.yaml"), "-control-plane", t.ports.grpc)
	return err
}

// crawl sends a batch of requests, and also returns how many of them each proxy counted.
func (t *tour) crawl(ctx context.Context, proxies map[string]*pooldemo.Proxy) (used []string, carried map[string]int, err error) {
	carried = map[string]int{}
	for name, p := range proxies {
		carried[name] = -p.Served()
	}
	used, err = pooldemo.SendBatch(ctx, t.ports.proxy, "crawler", proxies)
	for name, p := range proxies {
		carried[name] += p.Served()
	}
	return used, carried, err
}
