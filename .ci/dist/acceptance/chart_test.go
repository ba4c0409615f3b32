//go:build linux

package acceptance

import (
	"fmt"
	"go/build"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

const hosts = "StatefulSet/dodona-host"

// The subtests use the same ports.
func TestImage(t *testing.T) {
	t.Parallel()
	t.Run("all components", testComponents)
	t.Run("Redis and CA rotation", testRotation)
}

func (n *node) bundleFile() string {
	return writeFile(n.t, n.objects["ConfigMap/dodona-bundle"].Data["bundle.pem"])
}

// login enrolls a service account as the chart's notes describe, and returns its CLI.
func (n *node) login(account, pod string) runner {
	dona, dir := runner{n.bundle + "/rootfs/usr/bin/dona"}, scratch(n.t)+"/identity"
	dona.await(n.t, "spiffe://", "svid", "issue", "--ca-file", n.bundleFile(), "--out", dir, "--token", n.token(account, "dodona", pod))
	return dona.with("--identity", dir)
}

func testComponents(t *testing.T) {
	n := newNode(t)
	// This stands in for an image that adds a plugin to Dodona's.
	ldflags := "-ldflags=-s -w"
	if build.Default.CgoEnabled {
		ldflags += " -linkmode=external -extldflags=-static"
	}
	local.run(t, "go", "-C", root, "build", ldflags, "-o", n.bundle+"/rootfs/", "./examples/plugins/local-first")
	n.objects["Secret/crawler"] = object{Data: map[string]string{"password": "crawler-password"}}
	n.apply("-f", "testdata/components.yaml")
	host := n.start(hosts, 0)
	host.awaitProbes()
	host.exec.checkVersions(t, "v"+version(t), "dona-kube")
	dona := n.login("dodona-operator", "")
	for _, plugin := range []string{"strategy/least-connections", "strategy/local-first"} {
		dona.await(t, `"state":"ready"`, "--json", "plugin", "inspect", plugin)
	}
	token := strings.TrimSpace(runner{"sh", "-c", `"$@" 2>/dev/null`, "sh"}.run(t, dona.with("token", "create", "prometheus", "--role", "viewer")...))
	address := "dodona." + namespace + ".svc:7602"
	curl.await(t, `version="`+version(t)+`"`, "--cacert", n.bundleFile(), "--oauth2-bearer", token, "--resolve", address+":127.0.0.1", "https://"+address+"/metrics")

	dona.run(t, "policy", "set", "web", "--strategy", "local-first", "--strategy-config", `{"region": "eu"}`)
	check(t, host.stop())
	n.start(hosts, 0).awaitProbes()
	dona.await(t, "local-first", "status", "web")

	// The backend also passes for a forward proxy.
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "from the backend") }))
	defer backend.Close()
	address = backend.Listener.Addr().String()
	n.login("web", "web-0").start(t, "register", "web", "--variant", "v1", "--address", address)
	_, port, _ := strings.Cut(address, ":")
	dona.run(t, "pool", "config", "publish", writeFile(t, strings.ReplaceAll(readFile(t, "testdata/pool.yaml"), "PORT", port)))
	clients := []*pod{n.start("Deployment/dodona-proxy", 0), n.start("StatefulSet/dodona-gateway", 0), n.start("StatefulSet/dodona-checker", 0)}
	for _, p := range clients {
		p.awaitProbes()
	}
	curl.await(t, "from the backend", "http://127.0.0.9:8080/")
	curl.await(t, "from the backend", "--proxy", "http://crawler:crawler-password@127.0.0.9:3128", backend.URL)
	for _, p := range clients {
		check(t, p.stop())
	}
}

func testRotation(t *testing.T) {
	n := newNode(t)
	local.start(t, "redis-server", "--bind", "127.0.0.1", "--dir", scratch(t), "--requirepass", "redis-password",
		"--appendonly", "yes", "--appendfsync", "always")
	local.await(t, "PONG", "redis-cli", "-a", "redis-password", "ping")
	n.objects["Secret/redis"] = object{Data: map[string]string{"password": "redis-password"}}

	var pods [2]*pod
	upgrade := func(args ...string) runner {
		n.apply(append(args, "--set", "host.replicas=2,redis.url=redis://127.0.0.1:6379,redis.passwordSecret=redis")...)
		for i, ports := range [][]string{nil, {"--grpc-listen=127.0.0.1:7610", "--bootstrap-listen=127.0.0.1:7611", "--http-listen=127.0.0.1:7612"}} {
			if pods[i] != nil {
				check(t, pods[i].stop())
			}
			pods[i] = n.start(hosts, i, ports...)
		}
		pods[0].awaitProbes()
		dona := n.login("dodona-operator", "")
		dona.await(t, "other hosts", "--host", "127.0.0.1:7610", "store", "info")
		return dona
	}
	upgrade().await(t, "", "flag", "set", "web", "kept-flag", "--percent", "10", "--variant", "v2")

	dir := scratch(t)
	local.run(t, "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-days", "3650",
		"-subj", "/CN=Dodona CA 2", "-addext", "keyUsage=critical,keyCertSign", "-keyout", dir+"/key", "-out", dir+"/cert")
	next := readFile(t, dir+"/cert")
	n.objects["Secret/ca-2"] = object{Data: map[string]string{"tls.crt": next, "tls.key": readFile(t, dir+"/key")}}
	keys := func(values, bundle string) []string {
		return []string{"--set", "keys.attestationSecret=dodona-attestation," + values, "--set-file", "keys.bundle=" + writeFile(t, bundle)}
	}
	dona := upgrade(keys("keys.caSecret=dodona-ca,keys.nextCASecret=ca-2", readFile(t, n.bundleFile())+next)...)
	dona.run(t, "svid", "ca", "prepare", "--existing")
	dona = n.login("dodona-operator", "")
	dona.await(t, "its last SVID expires", "svid", "ca", "activate", "--force")

	// Neither the hosts nor a new client have the first CA now.
	upgrade(keys("keys.caSecret=ca-2", next)...).await(t, "kept-flag", "flag", "list", "web")
	dona.await(t, "kept-flag", "flag", "list", "web")
}
